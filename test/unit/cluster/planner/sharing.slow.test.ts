/** Shards enter and leave shared groups as load, size, options and modules require. */
import { describe, expect, test } from "vitest";
import { AUTOMATIC_POLICY } from "../../../../ts/base/policy.ts";
import { POLICY } from "../directory/model.ts";
import { Cluster, type Demand, MIB } from "./model.ts";

/** Seconds: longer than the longest hold, and enough for any change. */
const [AGES, A_WHILE] = [1_500, 200];

const namesOf = (count: number) => Array.from({ length: count }, (_, at) => `k${at}`);
const leaders = (cluster: Cluster) => new Set(cluster.leaders()).size;
const holders = (cluster: Cluster) => new Set(cluster.groups().flatMap((it) => it.members)).size;
const sizes = (cluster: Cluster) => cluster.groups().map(({ shards }) => shards?.length);

/** A cluster whose keyspaces all have this demand. Without `isSharing` it is at level 4. */
function clusterOf(nodes: number, keyspaces: number, demand: Demand = {}, isSharing = true) {
  const cluster = new Cluster(nodes);
  cluster.isSharing = isSharing;
  cluster.directory.isChecked = keyspaces < 50;
  for (const name of namesOf(keyspaces)) cluster.open(name, demand);
  return cluster;
}

/** The seconds until a condition holds. */
async function timeUntil(cluster: Cluster, isDone: () => boolean): Promise<number> {
  let seconds = 0;
  for (; !isDone() && seconds < AGES; seconds++) await cluster.run(1);
  return seconds;
}

describe("load", () => {
  test.each<[number, Demand]>([
    [1, { module: 8 }],
    [6, { module: 0.9 }],
    [12, { module: 0.4, writes: 0.05 }],
    [120, { module: 0.04, writes: 0.004 }],
  ])(
    "six members all lead and store %i keyspaces with %o, until it ends",
    async (count, demand) => {
      const cluster = clusterOf(6, count, demand);
      expect([leaders(cluster), holders(cluster)]).toEqual([1, 3]);
      await cluster.run(A_WHILE);
      expect([leaders(cluster), holders(cluster)]).toEqual([6, 6]);
      expect(cluster.served).toBeGreaterThan(count > 1 ? 0.8 : 0.5);
      expect(await cluster.run(A_WHILE)).toEqual([]);
      Object.assign(demand, { module: 0, writes: 0 });
      await cluster.run(A_WHILE);
      expect(sizes(cluster)).toEqual([count]);
      expect(await cluster.run(A_WHILE)).toEqual([]);
    },
  );

  test.each([1, 8, 60])("%i keyspaces spread within twice the time of level 4", async (count) => {
    const times = [];
    for (const isSharing of [false, true]) {
      const cluster = clusterOf(3, count, { module: 2.4 / count }, isSharing);
      const second = await timeUntil(cluster, () => leaders(cluster) > 1);
      times.push([second, second + (await timeUntil(cluster, () => leaders(cluster) === 3))]);
    }
    const [[second = 0, third = 0] = [], shared = []] = times;
    expect(shared[0]).toBeLessThanOrEqual(Math.min(22, 2 * second));
    expect(shared[1]).toBeLessThanOrEqual(2 * third);
  });

  test.each([0.7, 0.8, 1.1, 1.3, 2])(
    "a load of %d in tiny shards moves each once at most",
    async (load) => {
      const cluster = clusterOf(3, 150, { module: load / 150 });
      await cluster.run(A_WHILE);
      const moved = cluster.decisions.map(({ text }) => text.split(" ")[1]);
      if (load < 2) expect(new Set(moved).size).toBe(moved.length);
      expect(cluster.served).toBe(1);
      expect(await cluster.run(A_WHILE)).toEqual([]);
    },
  );

  test("load that wanders between keyspaces causes ever fewer copies", async () => {
    const cluster = clusterOf(3, 40);
    const pulse = (at: number) => {
      const busy = at % 100 < 40 ? Math.floor(at / 100) % 10 : -1;
      for (const [index, name] of namesOf(40).entries())
        cluster.demands.set(name, { module: index % 10 === busy ? 0.3 : 0.002 });
    };
    const first = (await cluster.run(AGES, pulse)).length;
    expect((await cluster.run(AGES, pulse)).length).toBeLessThan(first / 2);
  });

  test("a group leaves a busy application by one change of leader, and nothing is copied", async () => {
    const cluster = clusterOf(6, 40, { overhead: 0.001, writes: 0.002 });
    const [before] = cluster.leaders();
    cluster.node(before!).application = 0.9;
    expect(await cluster.run(A_WHILE)).toEqual(["move"]);
    expect(cluster.leaders()).not.toContain(before);
    expect(cluster.commands.map(({ type }) => type)).not.toContain("move");
  });

  test("of two equally busy shards the smaller one is copied", async () => {
    const cluster = new Cluster();
    cluster.open("large", { module: 0.45, bytes: 1_000 * MIB });
    cluster.open("small", { module: 0.45 });
    await cluster.run(A_WHILE);
    expect(cluster.decisions.map(({ text }) => text)).toEqual([
      expect.stringMatching(/^moved small_0 to another group: the event loop of n. was 90 % busy/),
    ]);
  });
});

describe("capacity", () => {
  test.each([
    [1, 16_000],
    [16, 1_000],
    [300, 40],
  ])("six members all store %i keyspaces of %i MiB", async (count, mebibytes) => {
    const cluster = clusterOf(6, count, { bytes: mebibytes * MIB });
    await cluster.run(2 * A_WHILE);
    expect(holders(cluster)).toBe(6);
    const shardSize = (count * mebibytes) / cluster.leaders().length;
    for (const size of sizes(cluster)) expect(size! * shardSize).toBeLessThanOrEqual(2_048);
    expect(cluster.groups().length).toBeLessThanOrEqual(16);
    expect(cluster.decisions.length).toBeLessThan(cluster.leaders().length * 1.5);
    expect(await cluster.run(100)).toEqual([]);
  });

  test("the limit does not change while a spare member is down", async () => {
    const cluster = clusterOf(4, 50, { bytes: 60 * MIB });
    await cluster.run(A_WHILE);
    cluster.node(4).isDown = true;
    expect(await cluster.run(A_WHILE)).toEqual([]);
  });

  test("three members keep four full shards together", async () => {
    const cluster = clusterOf(3, 4, { bytes: 2_000 * MIB });
    expect(await cluster.run(A_WHILE)).toEqual([]);
    cluster.open("fifth", { bytes: 2_000 * MIB });
    expect(await cluster.run(A_WHILE)).toEqual(["move"]);
  });
});

describe("an upgraded cluster", () => {
  test("gets nothing of level 5 before that is enabled", async () => {
    const demand = { module: 0.8, bytes: 3_000 * MIB };
    const cluster = clusterOf(6, 4, demand, false);
    expect(await cluster.run(A_WHILE)).toEqual(expect.arrayContaining(["split", "move"]));
    Object.assign(demand, { module: 0, bytes: 0 });
    expect(await cluster.run(A_WHILE)).toContain("merge");
    expect(cluster.commands.filter((it) => it.type === "move" || "sharing" in it)).toEqual([]);
    expect(sizes(cluster)).toEqual(Array(4).fill(undefined));
    cluster.isSharing = true;
    expect(await cluster.run(A_WHILE)).toHaveLength(4);
    expect(sizes(cluster)).toEqual([4]);
  });

  test("leaves large, pinned, in-memory and explicit shards where they are", async () => {
    const cluster = clusterOf(3, 3, {}, false);
    cluster.open("large", { bytes: 100 * MIB });
    cluster.lead("k0_0", 2, "operator");
    cluster.isSharing = true;
    cluster.open("memory", {}, AUTOMATIC_POLICY, { durability: "memory" });
    cluster.open("explicit", {}, POLICY);
    expect(await cluster.run(A_WHILE)).toHaveLength(2);
    expect(sizes(cluster)).toEqual([undefined, 2, undefined, undefined, undefined]);
    expect(cluster.leaderOf("k0_0")).toBe(2);
  });

  test("copies no shard that would stay alone", async () => {
    const cluster = clusterOf(3, 1, {}, false);
    cluster.open("single", {}, AUTOMATIC_POLICY, { replicas: 1 });
    cluster.isSharing = true;
    expect(await cluster.run(A_WHILE)).toEqual([]);
  });

  test("starts further groups when one is half full", async () => {
    const cluster = clusterOf(6, 40, { bytes: 60 * MIB }, false);
    cluster.isSharing = true;
    expect(await cluster.run(A_WHILE)).toHaveLength(40);
    expect(cluster.groups()).toHaveLength(3);
  });
});

describe("policies and options", () => {
  test.each([
    ["an explicit policy", { ...POLICY, minShards: 4 }, {}],
    ["an in-memory keyspace", AUTOMATIC_POLICY, { durability: "memory" as const }],
  ])("%s is split and spread as at level 4", async (_, policy, settings) => {
    const [before, after] = await Promise.all(
      [false, true].map(async (isSharing) => {
        const cluster = clusterOf(6, 0, {}, isSharing);
        cluster.open("k", { module: 3, bytes: 5_000 * MIB }, policy, settings);
        await cluster.run(A_WHILE);
        return [cluster.fleet.state.groups.all(), cluster.decisions];
      }),
    );
    expect(after).toEqual(before);
    expect(after![0]!.length).toBeGreaterThan(4);
  });

  test("a shard leaves once when its options or its policy change", async () => {
    const cluster = clusterOf(3, 4);
    cluster.directory.send({ type: "setKeyspaceOptions", name: "k0", options: { replicas: 1 } });
    cluster.directory.send({ type: "setPolicy", name: "k1", policy: POLICY });
    expect(await cluster.run(A_WHILE)).toEqual(["move", "move"]);
    expect(sizes(cluster)).toEqual([1, undefined, 2]);
    expect(cluster.groupOf("k0_0").members).toHaveLength(1);
  });

  test("a pinned shard keeps its group to itself, also under another policy", async () => {
    const cluster = clusterOf(3, 3);
    cluster.lead("k0_0", 2, "operator");
    cluster.open("later");
    expect(await cluster.run(A_WHILE)).toEqual([]);
    cluster.directory.send({ type: "setPolicy", name: "k0", policy: POLICY });
    expect(await cluster.run(A_WHILE)).toEqual([]);
    expect([sizes(cluster), cluster.leaderOf("k0_0")]).toEqual([[1, 3], 2]);
  });
});

describe("modules", () => {
  const deployments = [3, 6].flatMap((nodes) =>
    [
      ["k0", "k1", "k2", "new"],
      ["k0", "k1"],
      ["k0", "k1", "new"],
    ].flatMap((modules) => [false, true].map((isReversed) => ({ nodes, modules, isReversed }))),
  );

  test.each(deployments)("a rolling deployment keeps every shard served: %j", async (given) => {
    const cluster = clusterOf(given.nodes, 3);
    const ids = [...cluster.nodes.keys()];
    for (const node of given.isReversed ? ids.toReversed() : ids) {
      cluster.restart(node, given.modules);
      if (given.modules.includes("new") && !cluster.demands.has("new"))
        cluster.open("new", {}, AUTOMATIC_POLICY, { on: [] });
      await cluster.run(5);
      expect(cluster.unserved()).toEqual([]);
      await cluster.run(20);
      expect(cluster.unserved()).toEqual([]);
    }
    await cluster.run(60);
    expect(cluster.decisions.length).toBeLessThanOrEqual(3);
    expect(new Set(given.modules.map((name) => cluster.groupOf(`${name}_0`))).size).toBe(1);
  });

  test("keyspaces that different members open stay apart, and move nobody's leader", async () => {
    const cluster = clusterOf(6, 0);
    for (const node of cluster.nodes.keys())
      cluster.open(`k${node}`, {}, AUTOMATIC_POLICY, { on: [node] });
    expect(await cluster.run(A_WHILE)).toEqual([]);
    expect(cluster.leaders()).toEqual([1, 2, 3, 4, 5, 6]);
  });

  test("members that stop opening each other's keyspaces part", async () => {
    const cluster = clusterOf(3, 3);
    for (const node of [1, 2, 3]) cluster.restart(node, [`k${node - 1}`]);
    expect(await cluster.run(A_WHILE)).toEqual(["move", "move"]);
    expect(cluster.leaders()).toEqual([1, 2, 3]);
  });

  test("nothing is copied while restarted members bind one module after another", async () => {
    const cluster = clusterOf(6, 12);
    const { members } = cluster.groupOf("k0_0");
    for (const node of members) cluster.restart(node, ["k0"]);
    const bindNext = (at: number) => {
      for (const node of at < 12 ? members : []) cluster.bind(node, `k${at}`);
    };
    expect(await cluster.run(30, bindNext)).toEqual([]);
    expect(cluster.groupOf("k0_0").members).toEqual(members);
  });

  test("the only member with a module keeps just that shard when it is drained", async () => {
    const cluster = clusterOf(4, 2);
    const node = cluster.leaderOf("k0_0");
    cluster.open("own", {}, AUTOMATIC_POLICY, { on: [node] });
    expect(sizes(cluster)).toEqual([3]);
    cluster.fleet.send({ type: "drainNode", node, drained: true });
    expect(await cluster.run(A_WHILE)).toEqual(["move"]);
    expect([sizes(cluster), cluster.directory.running()]).toEqual([[2, 1], []]);
    expect(cluster.groupOf("k0_0").members).not.toContain(node);
  });

  test("nothing is copied when that member leaves", async () => {
    const cluster = clusterOf(4, 2);
    const node = cluster.leaderOf("k0_0");
    cluster.open("own", {}, AUTOMATIC_POLICY, { on: [node] });
    cluster.fleet.send({ type: "leaveNode", node, now: 1 });
    expect(await cluster.run(A_WHILE)).toEqual([]);
    expect(cluster.fleet.state.nodes.has(node)).toBe(false);
  });
});
