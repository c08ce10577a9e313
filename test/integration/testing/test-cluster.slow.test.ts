/** The test cluster: crashes, partitions, restarts and resharding. */

import { once } from "node:events";
import { existsSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, it, onTestFinished, vi } from "vitest";
import { createNode } from "../../../ts/index.ts";
import {
  createTestCluster,
  type TestCluster,
  type TestNode,
} from "../../../ts/tools/testing/index.ts";
import { expectCode } from "../node/support/errors.ts";
import { counterModule } from "../node/support/modules.ts";

const KEY = "a";
const PATIENT = { timeout: 2_000, retry: 20, retryInterval: 100 };

function openCounters(node: TestNode) {
  return node.kv.openKeyspace("counters", counterModule, null, { maxShards: 16 });
}

const add = async (node: TestNode, key = KEY) =>
  Number(await node.kv.command("counters", key, "add", PATIENT));
const count = (node: TestNode, key = KEY) => node.kv.query("counters", key, "get", PATIENT);

function others(cluster: TestCluster, node: TestNode): [TestNode, TestNode] {
  return cluster.nodes.filter((other) => other !== node) as [TestNode, TestNode];
}

it("fails over from a killed leader, which restarts with its data", async () => {
  await using cluster = await createTestCluster({ start: openCounters });
  const { nodes } = cluster;
  expect(nodes.map(({ zone, index }) => [zone, index])).toEqual([
    ["zone-1", 0],
    ["zone-2", 1],
    ["zone-3", 2],
  ]);
  expect(nodes.every(({ running }) => running)).toBe(true);
  await cluster.settled();
  const leader = await cluster.leaderOf("counters_0");
  const [second, third] = others(cluster, leader);
  let acknowledged = 0;
  const adding = (async () => {
    while (acknowledged < 200) acknowledged = await add(second);
  })();
  await cluster.waitFor("some commands", () => acknowledged > 20);
  const unanswered = add(leader, "another").then(
    () => null,
    (error: unknown) => error,
  );
  const before = { name: leader.name, address: leader.address };
  await cluster.kill(leader);
  await cluster.kill(leader);
  expect(leader.running).toBe(false);
  expect([null, "CLOSED"]).toContain(
    ((await unanswered) as { code?: string } | null)?.code ?? null,
  );
  await expectCode(() => add(leader), "NOT_ACTIVE");
  expect((await cluster.leaderOf("counters_0")).running).toBe(true);
  await adding;
  await cluster.waitFor(
    "the others to miss it",
    async () => leader.name in (await third.fleet.unreachableNodes()),
  );
  await cluster.restart(leader);
  await cluster.settled();
  expect({ name: leader.name, address: leader.address }).toEqual(before);
  for (const node of nodes) expect(await count(node)).toBe(200);
  expect(Object.keys(await third.fleet.unreachableNodes())).toEqual([]);
});

it("keeps acknowledged writes when all nodes are killed at once", async () => {
  await using cluster = await createTestCluster({ start: openCounters, zones: ["a", "b"] });
  expect(cluster.nodes.map(({ zone }) => zone)).toEqual(["a", "b", "a"]);
  const keys = Array.from({ length: 50 }, (_, at) => `key ${at}`);
  await Promise.all(keys.map((key) => add(cluster.nodes[0]!, key)));
  const unheard = keys.map((key) => add(cluster.nodes[1]!, key).catch(() => undefined));
  await Promise.all(cluster.nodes.map((node) => cluster.kill(node)));
  await Promise.all(unheard);
  await Promise.all(cluster.nodes.map((node) => cluster.restart(node)));
  const counts = await Promise.all(keys.map((key) => count(cluster.nodes[2]!, key)));
  expect(counts.every((value) => value === 1 || value === 2)).toBe(true);
});

it("splits and merges shards and adds nodes while serving", async () => {
  await using cluster = await createTestCluster({ nodes: 1, start: openCounters });
  const [first] = cluster.nodes as [TestNode];
  const keys = Array.from({ length: 40 }, (_, at) => `key ${at}`);
  await Promise.all(keys.map((key) => add(first, key)));
  expect(await cluster.split("counters")).toEqual({
    from: "counters_0",
    to: "counters_67108864",
  });
  const added = await cluster.addNode("elsewhere");
  expect(added.zone).toBe("elsewhere");
  await cluster.split("counters", "counters_67108864");
  await Promise.all(keys.map((key) => add(added, key)));
  const names = async () => (await added.kv.shards("counters")).map(({ name }) => name);
  expect(await names()).toHaveLength(3);
  const last = (await names())[2]!;
  expect(await cluster.merge("counters")).toEqual({ from: last, to: "counters_67108864" });
  await cluster.merge("counters", "counters_67108864");
  expect(await names()).toEqual(["counters_0"]);
  for (const key of keys) expect(await count(first, key)).toBe(2);
  await expectCode(() => cluster.merge("counters"), "MERGE_IMPOSSIBLE");
  await expectCode(() => cluster.split("counters", "nothing_0"), "NO_SUCH_SHARD");
});

it("settles only once a leader that opened a keyspace last leads again", async () => {
  const open = (node: TestNode, name: string) => node.kv.openKeyspace(name, counterModule);
  await using cluster = await createTestCluster({
    start: (node) => open(node, "first"),
    options: { electionTimeout: 5_000 },
  });
  await cluster.settled();
  const preferred = await cluster.leaderOf("first_0");
  for (const name of ["a", "b", "c", "d", "e"]) {
    for (const node of others(cluster, preferred)) await open(node, name);
    const hasMoved = async () => (await cluster.leaderOf(`${name}_0`)) !== preferred;
    await cluster.waitFor("another leader", hasMoved);
    await open(preferred, name);
    await cluster.settled();
    expect(await cluster.leaderOf(`${name}_0`)).toBe(preferred);
  }
});

it("fails over from a partitioned leader and heals", async () => {
  await using cluster = await createTestCluster({ start: openCounters });
  await cluster.settled();
  const leader = await cluster.leaderOf("counters_0");
  const rest = others(cluster, leader);
  expect(await add(leader)).toBe(1);
  cluster.partition([leader], rest);
  await expectCode(
    () => leader.kv.command("counters", KEY, "add", { timeout: 100, retry: 0 }),
    "TIMEOUT",
    "NO_LEADER",
  );
  const next = await cluster.leaderOf("counters_0", rest[0]);
  expect(rest).toContain(next);
  expect(await add(rest[1])).toBeGreaterThanOrEqual(2);
  // The old leader cannot renew its lease, so it stops serving consistent reads.
  await cluster.waitFor("the lease to end", () =>
    leader.kv.query("counters", KEY, "get", { timeout: 100, retry: 0 }).then(
      () => false,
      () => true,
    ),
  );
  expect(await leader.kv.query("counters", KEY, "get", { consistency: "stale" })).toBe(1);
  cluster.heal();
  await cluster.settled();
  const counts = await Promise.all(cluster.nodes.map((node) => count(node)));
  expect(new Set(counts).size).toBe(1);
  expect(counts[0]).toBeGreaterThanOrEqual(2);
});

it("keeps a restarted node partitioned until heal", async () => {
  await using cluster = await createTestCluster({ start: openCounters });
  await cluster.settled();
  const [first, second, third] = cluster.nodes as [TestNode, TestNode, TestNode];
  cluster.partition([third], [first, second]);
  await cluster.kill(third);
  const restarted = cluster.restart(third);
  expect(await add(first)).toBe(1);
  expect(await add(second)).toBe(2);
  expect(third.name in (await first.fleet.unreachableNodes())).toBe(true);
  cluster.heal();
  await restarted;
  await cluster.settled();
  expect(await count(third)).toBe(2);
});

it("replaces a leader whose outgoing links are blocked", async () => {
  await using cluster = await createTestCluster({ start: openCounters });
  await cluster.settled();
  const leader = await cluster.leaderOf("counters_0");
  const rest = others(cluster, leader);
  cluster.block([leader], rest);
  expect(await cluster.leaderOf("counters_0")).not.toBe(leader);
  expect(await add(rest[0])).toBe(1);
  cluster.heal();
  await cluster.settled();
  expect(await count(leader)).toBe(1);
});

it("closes a node gracefully and restarts a running one", async () => {
  await using cluster = await createTestCluster({ nodes: 2, start: openCounters });
  const [first, second] = cluster.nodes as [TestNode, TestNode];
  await add(first);
  await cluster.restart(second);
  expect(await add(second)).toBe(2);
  await second.close();
  expect([first.running, second.running]).toEqual([true, false]);
  await cluster.restart(second);
  expect(await count(second)).toBe(2);
});

it("settles with a node that is drained", async () => {
  await using cluster = await createTestCluster({ nodes: 2 });
  const [first, second] = cluster.nodes as [TestNode, TestNode];
  await first.fleet.admin.drain(second.name);
  await cluster.settled();
});

it("cleans up on close and rejects invalid input", async () => {
  const cluster = await createTestCluster({ nodes: 1 });
  const [node] = cluster.nodes as [TestNode];
  expect(existsSync(node.dataDir)).toBe(true);
  const stranger = createNode() as TestNode;
  await expectCode(() => cluster.kill(stranger), "INVALID_ARGUMENT");
  await expectCode(async () => cluster.partition([node]), "INVALID_ARGUMENT");
  await expectCode(async () => cluster.partition([node], [node]), "INVALID_ARGUMENT");
  await expectCode(async () => cluster.block([stranger], [node]), "INVALID_ARGUMENT");
  await expectCode(async () => cluster.block(node as never, [node]), "INVALID_ARGUMENT");
  await expectCode(() => cluster.split("nothing"), "NO_SUCH_KEYSPACE");
  await cluster.close();
  await cluster.close();
  expect([node.running, existsSync(node.dataDir)]).toEqual([false, false]);
  await expectCode(() => cluster.restart(node), "CLOSED");
  await expectCode(() => cluster.addNode(), "CLOSED");
  await expectCode(async () => cluster.heal(), "CLOSED");
  for (const wrong of [
    7,
    { nodes: 0 },
    { nodes: 1.5 },
    { zone: ["a"] },
    { zones: "a" },
    { start: 1 },
    { timeout: 0 },
    { options: { dataDir: "." } },
    { options: { listen: "127.0.0.1:1" } },
    { options: { heartbeatInterval: -1 } },
    { options: 7 },
  ]) {
    await expectCode(() => createTestCluster(wrong as never), "INVALID_OPTION");
  }
  await expectCode(() => createTestCluster({ zones: [""] }), "INVALID_ZONE");
  const fails = createTestCluster({
    nodes: 1,
    start: () => {
      throw new Error("the service does not start");
    },
  });
  await expect(fails).rejects.toThrow("the service does not start");
  const quick = await createTestCluster({ nodes: 1, timeout: 30 });
  await expectCode(() => quick.waitFor("what never comes", () => undefined), "TIMEOUT");
  await quick.close();
});

it("ignores the service's addresses in the environment", async () => {
  // Occupy the port, as a service running beside its tests would.
  const service = createServer((socket) => socket.destroy()).listen(0, "127.0.0.1");
  await once(service, "listening");
  const address = `127.0.0.1:${(service.address() as AddressInfo).port}`;
  onTestFinished(() => {
    vi.unstubAllEnvs();
    service.close();
  });
  vi.stubEnv("RAFT_KV_ADMIN_LISTEN", address);
  vi.stubEnv("RAFT_KV_ADVERTISE", address);
  await using cluster = await createTestCluster({ nodes: 1 });
  const [node] = cluster.nodes as [TestNode];
  expect(await node.fleet.admin.nodes()).toMatchObject([{ address: node.address }]);
});

it("times out a hung condition and rejects a non-function", async () => {
  await using cluster = await createTestCluster({ nodes: 1, timeout: 30 });
  await expectCode(
    () => cluster.waitFor((() => true) as never, undefined as never),
    "INVALID_ARGUMENT",
  );
  await expectCode(
    () => cluster.waitFor("an answer", () => new Promise(() => undefined)),
    "TIMEOUT",
  );
});

it("keeps concurrently restarted nodes partitioned until heal", async () => {
  await using cluster = await createTestCluster();
  await cluster.settled();
  cluster.partition(...cluster.nodes.map((node) => [node]));
  const two = cluster.nodes.slice(1);
  await Promise.all(two.map((node) => cluster.kill(node)));
  const restarts = two.map((node) => cluster.restart(node));
  expect(await Promise.race([...restarts, sleep(3_000, "apart")])).toBe("apart");
  cluster.heal();
  await Promise.all(restarts);
});

it("adds a node after the seeds have left and rejects an invalid zone", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const [first] = cluster.nodes as [TestNode];
  await cluster.addNode();
  await first.fleet.deactivate();
  await expectCode(() => cluster.addNode(""), "INVALID_ZONE");
  expect(await cluster.addNode()).toMatchObject({ index: 2, running: true });
});
