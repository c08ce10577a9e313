/** Keyspaces and groups with `durability: "memory"` in a cluster whose nodes have disks. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it, vi } from "vitest";
import { Deadline } from "../../../../ts/base/flow/deadline.ts";
import { TargetConfirmations } from "../../../../ts/cluster/reconfiguration/target-confirmations.ts";
import { RangeTransfer } from "../../../../ts/cluster/resharding/transfer.ts";
import type { NodeOptions, RaftKVError, RaftKVNode } from "../../../../ts/index.ts";
import {
  createTestCluster,
  type TestCluster,
  type TestNode,
} from "../../../../ts/tools/testing/index.ts";
import { coreOf } from "../support/internals.ts";
import { counterModule, mapModule, registerModule } from "../support/modules.ts";
import { openNode, scratchDirectory } from "../support/nodes.ts";
import { eventually, sleep } from "../support/waiting.ts";

const MEMORY = { durability: "memory" } as const;
const KEYS = 40;

async function start(nodes: number, options: NodeOptions = {}): Promise<TestCluster> {
  return createTestCluster({
    nodes,
    options,
    start: async ({ kv, fleet }) => {
      await kv.init();
      await kv.openKeyspace("counts", counterModule, null, { maxShards: 4 }, MEMORY);
      await kv.openKeyspace("kept", counterModule, null, { maxShards: 4 });
      const group = { module: registerModule, ...MEMORY };
      await fleet.addConsensusGroup("group", 3, group).catch((error: RaftKVError) => {
        if (error.code !== "ALREADY_ADDED") throw error;
      });
    },
  });
}

async function addToAll({ kv }: TestNode, keyspace: string): Promise<unknown[]> {
  const keys = Array.from({ length: KEYS }, (_, at) => `key ${at}`);
  return Promise.all(keys.map((key) => kv.command(keyspace, key, "add")));
}

const each = (count: number) => Array(KEYS).fill(count);

async function isReady(node: TestNode): Promise<void> {
  await eventually("the node to be ready", async () => (await node.fleet.readiness()).ready);
}

it("in-memory data survives a split and nodes being killed one at a time", async () => {
  await using cluster = await start(3);
  const [first, ...others] = cluster.nodes as [TestNode, ...TestNode[]];
  expect(await addToAll(first, "counts")).toEqual(each(1));
  await first.fleet.command("group", { write: "text" });
  await cluster.split("counts");
  let count = 1;
  for (const node of [first, ...others, first]) {
    await cluster.kill(node);
    await cluster.restart(node);
    await isReady(node);
    expect(await addToAll(node, "counts")).toEqual(each(++count));
    expect(await node.fleet.query("group", "read")).toBe("text");
  }
  expect((await first.kv.shards("counts")).length).toBe(2);
});

it("an in-memory keyspace recovers from one survivor when two nodes die together", async () => {
  await using cluster = await start(3);
  const [first, second, third] = cluster.nodes as [TestNode, TestNode, TestNode];
  expect(await addToAll(first, "counts")).toEqual(each(1));
  await Promise.all([first, second].map((node) => cluster.kill(node)));
  await Promise.all([first, second].map((node) => cluster.restart(node)));
  for (const node of [first, second, third]) await isReady(node);
  expect(await addToAll(third, "counts")).toEqual(each(2));
});

it("killing all nodes empties in-memory keyspaces and preserves durable ones", async () => {
  await using cluster = await start(3);
  const [first] = cluster.nodes as [TestNode];
  await addToAll(first, "counts");
  await addToAll(first, "kept");
  await cluster.split("counts");
  await Promise.all(cluster.nodes.map((node) => cluster.kill(node)));
  await Promise.all(cluster.nodes.map((node) => cluster.restart(node)));
  for (const node of cluster.nodes) await isReady(node);
  expect(await addToAll(first, "counts")).toEqual(each(1));
  expect(await addToAll(first, "kept")).toEqual(each(2));
});

it("an in-memory keyspace restarts empty even if one killed node never returns", async () => {
  await using cluster = await start(3, { nodePurgeFailureTimeWindow: 3_000 });
  const [first, second] = cluster.nodes as [TestNode, TestNode];
  await addToAll(first, "counts");
  await cluster.settled();
  await Promise.all(cluster.nodes.map((node) => cluster.kill(node)));
  await Promise.all([first, second].map((node) => cluster.restart(node)));
  expect(await addToAll(first, "counts")).toEqual(each(1));
});

it("an in-memory keyspace opens after its only node was killed while creating it", async () => {
  await using cluster = await createTestCluster({ nodes: 1, start: ({ kv }) => kv.init() });
  const [node] = cluster.nodes as [TestNode];
  for (let at = 0; at < 12; at++) {
    const open = () =>
      node.kv.openKeyspace(`counts-${at}`, counterModule, null, { maxShards: 1 }, MEMORY);
    const dying = open().catch(() => undefined);
    await sleep(at * 2);
    await cluster.kill(node);
    await dying;
    await cluster.restart(node);
    const counts = await open();
    expect(await counts.command("key", "add")).toBe(1);
  }
});

async function shardOf({ kv }: RaftKVNode): Promise<string | undefined> {
  const [shard] = await kv.shards("texts");
  return shard?.name;
}

/** Concatenates all files in a data directory. */
function bytesIn(directory: string): Buffer {
  const files = readdirSync(directory, { recursive: true, withFileTypes: true });
  const found = files.filter((file) => file.isFile());
  return Buffer.concat(found.map((file) => readFileSync(join(file.parentPath, file.name))));
}

it("an in-memory keyspace writes no values to disk and can change durability while serving", async () => {
  const dataDir = scratchDirectory();
  const open = async (): Promise<RaftKVNode> => {
    const node = await openNode({ dataDir });
    await node.kv.openKeyspace("texts", mapModule, null, { maxShards: 1 }, MEMORY);
    return node;
  };
  const node = await open();
  await node.kv.command("texts", "key", { set: "nobody finds this" });
  expect(bytesIn(dataDir).includes("nobody finds this")).toBe(false);
  await node.kv.setKeyspaceOptions("texts", { durability: "fsync" });
  expect(await shardOf(node)).toBe("texts_0b");
  expect(bytesIn(dataDir).includes("nobody finds this")).toBe(true);
  expect(await node.kv.query("texts", "key", "get")).toBe("nobody finds this");
  await node.close();
  const again = await open();
  expect(await again.kv.query("texts", "key", "get")).toBe("nobody finds this");
  await again.kv.setKeyspaceOptions("texts", MEMORY);
  await eventually("the shard in memory", async () => (await shardOf(again)) === "texts_0");
  expect(await again.kv.query("texts", "key", "get")).toBe("nobody finds this");
});

it("a move to disk rejects if it stalls, and a repeated call waits for it", async () => {
  const node = await openNode({ dataDir: scratchDirectory() });
  await node.kv.openKeyspace("texts", mapModule, null, { maxShards: 1 }, MEMORY);
  const { copy } = RangeTransfer.prototype;
  let resume: (() => void) | undefined;
  using _copy = vi.spyOn(RangeTransfer.prototype, "copy").mockImplementationOnce(async function (
    this: RangeTransfer,
  ) {
    await new Promise<void>((resolve) => {
      resume = resolve;
    });
    return copy.call(this);
  });
  const move = () => node.kv.setKeyspaceOptions("texts", { durability: "fsync" });
  const stalled = move();
  const endStall = await eventually("the copy", () => resume);
  {
    using _late = vi.spyOn(Deadline.prototype, "isOver").mockReturnValue(true);
    await expect(stalled).rejects.toMatchObject({
      code: "TIMEOUT",
      outcome: "unknown",
      message: expect.stringContaining("still in memory"),
    });
  }
  endStall();
  await move();
  expect(await shardOf(node)).toBe("texts_0b");
});

it("an in-memory keyspace opens only after the fleet has confirmed its shard's group", async () => {
  const { kv } = await openNode();
  const { confirm } = TargetConfirmations.prototype;
  let isHeard = false;
  using _ = vi.spyOn(TargetConfirmations.prototype, "confirm").mockImplementation(async function (
    this: TargetConfirmations,
    target,
  ) {
    await sleep(300);
    isHeard = true;
    return confirm.call(this, target);
  });
  await kv.openKeyspace("kv", counterModule, null, { maxShards: 1 }, MEMORY);
  expect(isHeard).toBe(true);
});

it("a keyspace stays on disk if its move into memory is reverted midway", async () => {
  const node = await openNode({ dataDir: scratchDirectory() });
  const texts = await node.kv.openKeyspace("texts", mapModule, null, { maxShards: 1 });
  await Promise.all(Array.from({ length: 5_000 }, (_, at) => texts.command(at, { set: at })));
  await node.kv.setKeyspaceOptions("texts", MEMORY);
  await vi.waitUntil(() => coreOf(node).group("texts_0b"), {
    interval: 1,
    timeout: 20_000,
  });
  await node.kv.setKeyspaceOptions("texts", { durability: "fsync" });
  for (let round = 0; round < 100; round++) {
    await texts.command(0, { set: round });
    expect(await shardOf(node)).toBe("texts_0");
  }
});
