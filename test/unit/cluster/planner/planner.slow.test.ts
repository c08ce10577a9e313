/** The automatic policy under computed load: what it changes, and that it then stays still. */
import { describe, expect, test } from "vitest";
import { AUTOMATIC_POLICY } from "../../../../ts/base/policy.ts";
import { SPREAD_AFTER_MS } from "../../../../ts/cluster/planner/planner.ts";
import { POLICY } from "../directory/model.ts";
import { Cluster, type Demand, MIB } from "./model.ts";

/** Seconds: longer than the longest hold, and enough for any change. */
const [AGES, A_WHILE] = [1_500, 200];

const distinct = (cluster: Cluster) => new Set(cluster.leaders()).size;
const reasons = (cluster: Cluster) => cluster.planner!.busyShards().map(({ reason }) => reason);
const count = (kinds: string[], kind: string) => kinds.filter((it) => it === kind).length;

function clusterWith(demand: Demand, nodes = 3): Cluster {
  const cluster = new Cluster(nodes);
  cluster.open("k", demand);
  cluster.lead("k_0", 1);
  return cluster;
}

function onOneMachine(cluster: Cluster, cores: number): Cluster {
  for (const node of cluster.nodes.values()) node.machine = "shared";
  cluster.cores = cores;
  return cluster;
}

describe("idempotency keys", () => {
  test("split a shard at 288 MiB, and keep the halves apart until they take less than 192 MiB", async () => {
    const demand = { ids: 280 * MIB };
    const cluster = clusterWith(demand);
    expect(await cluster.run(A_WHILE)).toEqual([]);
    demand.ids = 290 * MIB;
    expect(await cluster.run(A_WHILE)).toEqual(["split"]);
    demand.ids = 200 * MIB;
    expect(await cluster.run(A_WHILE)).toEqual([]);
    demand.ids = 190 * MIB;
    expect(await cluster.run(A_WHILE)).toEqual(["merge"]);
  });

  test("of one key cause only one split", async () => {
    const cluster = clusterWith({ hotKeyIds: 300 * MIB });
    expect(await cluster.run(A_WHILE)).toEqual(["split"]);
  });
});

describe("stored bytes", () => {
  test.each([1, 3])("%i members split above 2 GiB and merge below half of it", async (nodes) => {
    const demand = { bytes: 2_047 * MIB };
    const cluster = clusterWith(demand, nodes);
    for (const node of cluster.nodes.values()) node.memory = 65_536 * MIB;
    expect(await cluster.run(A_WHILE)).toEqual([]);
    demand.bytes = 8_000 * MIB;
    expect(await cluster.run(A_WHILE)).toEqual(["split", "split", "split"]);
    expect(cluster.leaders()).toEqual([1, 1, 1, 1]);
    expect(reasons(cluster)).toEqual([]);
    expect(cluster.decisions[0]?.text).toBe(
      "split k_0: it stored 8000 MiB, above the limit of 2048 MiB",
    );
    demand.bytes = 2_080 * MIB;
    expect(await cluster.run(A_WHILE)).toEqual([]);
    demand.bytes = 800 * MIB;
    expect(await cluster.run(A_WHILE)).toEqual(["merge", "merge", "merge"]);
    expect(cluster.directory.state.keyspaces.get("k")?.settings.decisions).toEqual(
      cluster.decisions,
    );
  });

  test("a copy of the policy keeps to its own bounds", async () => {
    const [cluster, demand] = [new Cluster(), { bytes: 16_000 * MIB }];
    cluster.open("k", demand, { ...AUTOMATIC_POLICY, minShards: 2, maxShards: 3 });
    await cluster.run(A_WHILE);
    expect(cluster.leaders()).toHaveLength(3);
    expect(reasons(cluster)[0]).toBe("it stores 8000 MiB, but the keyspace has its maxShards (3)");
    demand.bytes = 0;
    expect(await cluster.run(A_WHILE)).toEqual(["merge", "move"]);
    expect(cluster.groups()).toHaveLength(1);
  });

  test("a large value splits its shard only once the other keys would half fill one", async () => {
    const demand = { bytes: 800 * MIB, largeKey: 2_400 * MIB };
    const cluster = clusterWith(demand);
    expect(await cluster.run(A_WHILE)).toEqual([]);
    expect(reasons(cluster)).toEqual([
      "it stores 3200 MiB, but one key has 2400 MiB of that, and a key cannot be divided",
    ]);
    demand.bytes = 1_600 * MIB;
    expect(await cluster.run(A_WHILE)).toEqual(["split"]);
  });

  test("the voter with the least memory sets the limit, also while it is down", async () => {
    const cluster = clusterWith({ bytes: 100 * MIB });
    cluster.node(3).memory = 16 * MIB;
    await cluster.run(A_WHILE);
    expect(cluster.leaders()).toHaveLength(4);
    cluster.node(3).isDown = true;
    expect(await cluster.run(A_WHILE)).toEqual([]);
  });
});

describe("CPU time", () => {
  test("expensive commands split and spread, stay, and then merge", async () => {
    const demand = { module: 2.4 };
    const cluster = clusterWith(demand);
    await cluster.run(5);
    expect(cluster.served).toBeCloseTo(1 / 2.4);
    await cluster.run(A_WHILE);
    expect(cluster.decisions.slice(0, 2).map(({ text }) => text)).toEqual([
      "split k_0: the event loop of n1 was 100 % busy, and n3 only 0 %; the shard took 100 % of a thread",
      "moved the leader of k_0 to n3: the event loop of n1 was 100 % busy, and n3 only 0 %",
    ]);
    expect(distinct(cluster)).toBe(3);
    expect(cluster.served).toBeGreaterThan(0.95);
    expect(cluster.leaders().length).toBeLessThanOrEqual(8);
    expect(await cluster.run(A_WHILE)).toEqual([]);
    cluster.startPlanner();
    expect(await cluster.run(A_WHILE)).toEqual([]);

    demand.module = 0.02;
    expect(await cluster.run(A_WHILE)).not.toContain("split");
    expect(cluster.leaders()).toHaveLength(1);
  });

  test.each([
    ["does not split for puts, which keep followers busy too", 0.58, false],
    ["splits for reads, which do not", 0.1, true],
  ])("a busy engine thread %s", async (_, followers, splits) => {
    const cluster = clusterWith({ engine: 1 });
    for (const [id, node] of cluster.nodes)
      node.application = id === cluster.leaderOf("k_0") ? 0 : followers;
    expect((await cluster.run(A_WHILE)).includes("split")).toBe(splits);
  });

  test("members with a quota of a third of a core relieve each other", async () => {
    const cluster = clusterWith({ module: 0.6 });
    for (const node of cluster.nodes.values()) node.capacity = 1 / 3;
    await cluster.run(A_WHILE);
    expect(cluster.served).toBe(1);
    expect(await cluster.run(A_WHILE)).toEqual([]);
  });

  test("shards do not move to a member whose quota cannot carry them", async () => {
    const cluster = clusterWith({});
    cluster.open("idle");
    cluster.open("other", { module: 0.3 });
    cluster.lead("other_0", 2);
    cluster.node(1).capacity = 0.25;
    expect(await cluster.run(A_WHILE)).toEqual([]);
  });

  test("a busy engine thread spreads too", async () => {
    const cluster = clusterWith({ engine: 1.2, overhead: 0.3 });
    expect(await cluster.run(A_WHILE)).toEqual(["split", "move"]);
    expect(cluster.decisions[1]?.text).toContain("the engine thread of n1 was 100 % busy");
  });

  test("every steady load comes to rest", async () => {
    for (const nodes of [2, 3, 5]) {
      for (const module of [0.7, 0.76, 1.1, 2, 20]) {
        const cluster = clusterWith({ module }, nodes);
        await cluster.run(A_WHILE);
        expect(await cluster.run(A_WHILE), `${module} on ${nodes} members`).toEqual([]);
        expect(cluster.leaders().length).toBeLessThanOrEqual(4 * nodes);
      }
    }
  });

  test.each<[string, () => Cluster, string]>([
    ["on one member", () => clusterWith({ module: 5 }, 1), "no other healthy member"],
    [
      "for a single hot key",
      () => clusterWith({ hotKey: 5, module: 0.1 }),
      "one key causes most of the load",
    ],
    [
      "for cheap calls of the leader's own process",
      () => clusterWith({ overhead: 2, isLocal: true }),
      "makes most calls itself",
    ],
    [
      "on a saturated machine",
      () => onOneMachine(clusterWith({ overhead: 3, engine: 3 }), 2),
      "too little CPU to spare",
    ],
  ])("nothing changes %s", async (_, create, why) => {
    const cluster = create();
    expect(await cluster.run(A_WHILE)).toEqual([]);
    expect(cluster.served).toBeLessThan(1);
    expect(reasons(cluster)).toEqual([expect.stringContaining(why)]);
  });

  test.each([{ application: 0.8 }, { capacity: 0.1 }, { isUnfit: true }, { isDown: true }])(
    "members with %o take no load",
    async (state) => {
      const cluster = clusterWith({ module: 5 });
      for (const id of [2, 3]) Object.assign(cluster.node(id), state);
      expect(await cluster.run(A_WHILE)).toEqual([]);
    },
  );

  test("other keys are split away from a hot key, until it dominates its shard", async () => {
    const cluster = clusterWith({ hotKey: 1, module: 1 });
    expect(count(await cluster.run(AGES), "split")).toBeLessThanOrEqual(3);
    expect(cluster.served).toBeGreaterThan(0.75);
  });

  test.each([false, true])(
    "splits for load stay for 20 s after a burst (another member plans: %s)",
    async (hasFailover) => {
      const demand = { module: 5 };
      const cluster = clusterWith(demand);
      const since = new Map<string, number>();
      const check = (second: number) => {
        const names = cluster.directory.names("k")!;
        for (const name of names) if (!since.has(name)) since.set(name, second);
        for (const [name, at] of since) if (second - at <= 20) expect(names).toContain(name);
        if (names.length < 3 || demand.module === 0) return;
        demand.module = 0;
        if (hasFailover) cluster.startPlanner();
      };
      await cluster.run(A_WHILE, check);
      expect(since.size).toBeGreaterThan(2);
      expect(cluster.leaders()).toHaveLength(1);
    },
  );

  test("short bursts change nothing", async () => {
    const demand = { module: 0 };
    const cluster = clusterWith(demand);
    expect(await cluster.run(AGES, (at) => (demand.module = at % 10 < 4 ? 3 : 0))).toEqual([]);
  });

  test("load that comes and goes causes ever fewer changes", async () => {
    const demand = { module: 0 };
    const cluster = clusterWith(demand);
    const pulse = (at: number) => (demand.module = at % 100 < 40 ? 1.2 : 0);
    expect(count(await cluster.run(AGES, pulse), "merge")).toBeLessThanOrEqual(7);
    expect(count(await cluster.run(AGES, pulse), "merge")).toBeLessThanOrEqual(2);
  });
});

describe("leaders", () => {
  test("new keyspaces start in one group, and scattered ones return to it", async () => {
    const cluster = new Cluster();
    for (const name of "abcdef") cluster.open(name, { overhead: 0.05 });
    expect(cluster.groups()).toHaveLength(1);
    for (const [at, name] of [..."abcdef"].entries()) cluster.lead(`${name}_0`, 1 + (at % 3));
    expect(await cluster.run(A_WHILE)).toEqual(Array(5).fill("move"));
    expect(cluster.groups()).toHaveLength(1);
  });

  test("they leave a member that its application keeps busy, together and for good", async () => {
    const cluster = clusterWith({ overhead: 0.05 });
    cluster.open("idle");
    cluster.node(1).application = 0.9;
    expect(await cluster.run(A_WHILE)).toEqual(["move"]);
    expect(cluster.leaders()).toEqual([3, 3]);
    cluster.node(1).application = 0;
    expect(await cluster.run(A_WHILE)).toEqual([]);
  });

  test("keyspaces part while one member cannot carry them, and then rejoin", async () => {
    const demand = { module: 0.6 };
    const cluster = clusterWith(demand);
    cluster.open("other", demand);
    expect(await cluster.run(AGES)).toEqual(["move"]);
    demand.module = 0.35;
    expect(await cluster.run(A_WHILE)).toEqual([]);
    demand.module = 0.2;
    expect(await cluster.run(A_WHILE)).toEqual(["move"]);
    expect(distinct(cluster)).toBe(1);
  });

  test("application work that follows the leader causes ever fewer moves", async () => {
    const cluster = clusterWith({ overhead: 0.05 });
    const follow = () => {
      for (const [id, node] of cluster.nodes)
        node.application = id === cluster.leaderOf("k_0") ? 0.9 : 0;
    };
    expect((await cluster.run(AGES, follow)).length).toBeLessThanOrEqual(7);
    expect((await cluster.run(AGES, follow)).length).toBeLessThanOrEqual(2);
  });

  test("many small shards on a saturated machine become one", async () => {
    const cluster = onOneMachine(clusterWith({ bytes: 100 * MIB, overhead: 3, engine: 3 }), 2);
    cluster.scatter("k", 4);
    expect(await cluster.run(A_WHILE)).not.toContain("split");
    expect(cluster.leaders()).toHaveLength(1);
  });

  test.each<[number, Demand]>([
    [2, { overhead: 1.2, engine: 0.5 }],
    [3, { overhead: 3 }],
  ])("they stay apart if only that saturates %i cores, until it is calm", async (cores, demand) => {
    const cluster = onOneMachine(clusterWith(demand), cores);
    await cluster.run(3 * A_WHILE);
    expect(await cluster.run(AGES)).toEqual([]);
    expect(distinct(cluster)).toBeGreaterThan(1);
    Object.assign(demand, { overhead: 0.2, engine: 0 });
    await cluster.run(A_WHILE);
    expect(distinct(cluster)).toBe(1);
  });

  test("a shard stays with the process that makes its cheap calls", async () => {
    const cluster = clusterWith({});
    cluster.open("local", { overhead: 0.3, isLocal: true });
    cluster.lead("local_0", 2);
    expect(await cluster.run(A_WHILE)).toEqual([]);
  });

  test("an operator's choice stays", async () => {
    const cluster = clusterWith({ overhead: 0.05 });
    cluster.open("other");
    cluster.lead("other_0", 2, "operator");
    cluster.lead("k_0", 1, "operator");
    cluster.node(1).application = 0.9;
    expect(await cluster.run(A_WHILE)).toEqual([]);
    cluster.demands.set("k", { module: 1 });
    cluster.node(1).application = 0;
    expect(await cluster.run(A_WHILE)).toEqual([]);
    expect(reasons(cluster)).toEqual([expect.stringContaining("transferLeader chose its leader")]);
  });
});

describe("scope", () => {
  test("explicit policies ignore the measured load, and cause no polls", async () => {
    const cluster = new Cluster();
    cluster.open("k", { module: 5, bytes: 8_000 * MIB }, POLICY);
    expect(await cluster.run(A_WHILE)).toEqual([]);
    expect(cluster.leaders()).toHaveLength(1);
    expect(cluster.polls).toBe(0);
  });

  test("their leaders spread once the fleet is stable, also after lost commands", async () => {
    const cluster = new Cluster();
    cluster.open("k", {}, { ...POLICY, minShards: 3 });
    await cluster.run(6);
    for (const name of cluster.directory.names("k")!) cluster.lead(name, 1);
    const seconds = SPREAD_AFTER_MS / 1_000;
    await cluster.run(seconds - 1);
    cluster.fleet.add("g", "t");
    cluster.fleet.confirmAll();
    await cluster.run(seconds - 1);
    expect(cluster.moves).toBe(0);
    cluster.losesMoves = true;
    await cluster.run(seconds);
    cluster.losesMoves = false;
    await cluster.run(10 * seconds);
    expect(cluster.leaders().sort()).toEqual([1, 2, 3]);
    expect(cluster.moves).toBe(4);
  });

  test("a quiet cluster is polled every fifth interval", async () => {
    const cluster = clusterWith({});
    await cluster.run(20);
    cluster.polls = 0;
    await cluster.run(100);
    expect(cluster.polls).toBe(3 * 20);
  });
});
