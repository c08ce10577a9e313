/** The automatic policy on real nodes. They share one event loop, so none can relieve another. */
import { randomBytes } from "node:crypto";
import { expect, test } from "vitest";
import { type RaftKVNode, SplitMergePolicy } from "../../../../ts/index.ts";
import { waitForView } from "../../dashboard/support/stream.ts";
import { waitForGroups } from "../sharing/support.ts";
import { startCluster } from "../support/cluster.ts";
import { coreOf } from "../support/internals.ts";
import { counterModule, mapModule } from "../support/modules.ts";
import { openNode, QUICK, scratchDirectory } from "../support/nodes.ts";
import { waitForPlacement } from "../support/placement.ts";
import { eventually, waitForShards } from "../support/waiting.ts";

async function decisionsOf(node: RaftKVNode, count: number): Promise<string[]> {
  return eventually(`${count} decisions`, async () => {
    const { decisions = [] } = await node.fleet.admin.status();
    return decisions.length >= count && decisions.map(({ text }) => text);
  });
}

test("a shard splits by its stored bytes, merges when they are gone, and status and dashboard say why", async () => {
  const node = await openNode({ ...QUICK, dataDir: scratchDirectory(), memory: "64 MiB" });
  const keyspace = await node.kv.openKeyspace("kv", mapModule);
  const keys = Array.from({ length: 34 * 16 }, (_, at) => at);
  const value = randomBytes(2 ** 16);
  for (const key of keys) await keyspace.command(key, { set: value });
  await waitForShards(node, "kv", 2);
  const { address } = await node.fleet.dashboard({ port: 0 });
  await waitForView(address, ({ happenings, keyspaces }) => {
    const isHalfFull = keyspaces[0]?.shards.every(
      ({ filled }) => filled !== null && filled > 0.3 && filled < 0.7,
    );
    return isHalfFull === true && happenings.some(({ text }) => text.includes("above the limit"));
  });
  for (const key of keys.slice(10)) await keyspace.command(key, "unset");
  expect(await decisionsOf(node, 2)).toEqual([
    expect.stringMatching(/^split kv_0: it stored 3\d MiB, above the limit of 32 MiB$/),
    expect.stringMatching(/^merged kv_67108864 into kv_0: together they stored \d+ MiB/),
  ]);
  await waitForShards(node, "kv", 1);
  for (const key of keys.slice(0, 10)) expect(await keyspace.query(key, "get")).toEqual(value);
});

test("a shard that one large value fills is not split, and status says why", async () => {
  const node = await openNode({ ...QUICK, dataDir: scratchDirectory(), memory: "64 MiB" });
  const keyspace = await node.kv.openKeyspace("kv", {
    command: (_value: unknown, _size: number, _key: string, bytes: number) =>
      [null, 1, Buffer.alloc(bytes), 1] as const,
    query: () => [null, 1] as const,
  });
  await keyspace.command("large", 30 * 2 ** 20, { timeout: 10_000 });
  for (let at = 0; at < 5; at++)
    await keyspace.command(`small ${at}`, 2 ** 20, { timeout: 10_000 });
  await eventually("the reason", async () => {
    const { busyShards = [] } = await node.fleet.admin.status();
    return busyShards.some(({ reason }) => /^it stores 3\d MiB, but one key has 3\d/.test(reason));
  });
  expect(await keyspace.shards()).toHaveLength(1);
  expect((await node.fleet.admin.status()).decisions).toEqual([]);
});

test("a leader times commands and queries, and finds a hot key", async () => {
  const node = await openNode({ statsCollectionInterval: 3_600_000 });
  const keyspace = await node.kv.openKeyspace("kv", counterModule);
  const report = () => coreOf(node).controller.load.report(["kv"]).shards;
  expect(report()).toMatchObject([{ keys: 0, cpu: 0, moduleCpu: 0 }]);
  for (let at = 0; at < 200; at++) await keyspace.command("hot", "add");
  const [written] = report();
  expect(written?.moduleCpu).toBeGreaterThan(0);
  expect(written?.hotKeyCpu).toBe(written?.moduleCpu);
  for (let at = 0; at < 200; at++) await keyspace.query("hot", "get");
  expect(report()[0]?.moduleCpu).toBeGreaterThan(0);
});

test("keyspaces start with one leader, and the shards of an explicit policy merge online", async () => {
  const { nodes } = await startCluster(3, QUICK);
  const [node] = nodes as [RaftKVNode];
  const names = ["a", "b", "c", "d", "e"];
  await Promise.all(nodes.map(({ kv }) => kv.init()));
  for (const { kv } of nodes) await kv.bindKeyspace("fixed", counterModule);
  // Each keyspace is created by a member that is the only one with its module so far.
  for (const [at, name] of names.entries())
    await nodes[at % 3]?.kv.openKeyspace(name, counterModule);
  for (const { kv } of nodes) for (const name of names) await kv.openKeyspace(name, counterModule);
  // One that starts in another group, because its module is new, moves in once all have it.
  await waitForGroups(node, names, 1);
  await waitForPlacement(nodes);
  const leaders = names.map((name) => coreOf(node).group(`${name}_0`)?.members[0]);
  expect(new Set(leaders)).toEqual(new Set([coreOf(node).nodeId]));
  const { decisions = [] } = await node.fleet.admin.status();
  expect(decisions.filter(({ kind }) => kind !== "move")).toEqual([]);

  const fixed = await node.kv.openKeyspace("fixed", counterModule, null, {
    minShards: 2,
    maxShards: 2,
  });
  await node.kv.setKeyspacePolicy("fixed", SplitMergePolicy.automatic);
  let added = 0;
  await eventually("one shard", async () => {
    await fixed.command(added++ % 20, "add");
    return (await fixed.shards()).length === 1;
  });
  let sum = 0;
  for (let key = 0; key < 20; key++) sum += (await fixed.query(key, "get")) ?? 0;
  expect(sum).toBe(added);
  for (const one of nodes) {
    await expect.poll(() => decisionsOf(one, 1)).toContainEqual(expect.stringMatching(/^merged/));
    expect((await one.kv.getKeyspacePolicy("fixed"))?.isAutomatic()).toBe(true);
  }
});
