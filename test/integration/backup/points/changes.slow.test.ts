/** A restore point holds exactly the cluster's state, and uploads only what has changed. */
import { cpSync, rmSync } from "node:fs";
import { expect, it, vi } from "vitest";
import { ClusterSource } from "../../../../ts/admin/backup/source.ts";
import { INCREMENTS_MAX } from "../../../../ts/backup/points/base.ts";
import { SnapshotCoordinator } from "../../../../ts/cluster/snapshots/coordinator.ts";
import { openStore, type RaftKVNode, type ValuePerKey } from "../../../../ts/index.ts";
import { createTestCluster } from "../../../../ts/tools/testing/index.ts";
import { range } from "../../node/listing/support.ts";
import { waitForEvictedKeys } from "../../node/support/internals.ts";
import { openNode, scratchDirectory } from "../../node/support/nodes.ts";
import { pick, seeded } from "../../node/support/random.ts";
import {
  addCheckedPoint,
  addPoint,
  type Content,
  contentOf,
  dataFilesOf,
  manifestOf,
  newStorage,
  presentContent,
} from "./support.ts";

const IS_LONG = process.env.RAFT_KV_TEST_LONG === "1";
const SEED = Number(process.env.SEED ?? 1);
const HOUR_MS = 3_600_000;

type Change = "delete" | { field?: number; endsAt?: number; alarm?: number };

/** Each value is a Map that is large enough to be replicated as patches. */
const documents: ValuePerKey<Map<number, string>, number, Change, null, null, null> = {
  command(value, _size, _key, change, context) {
    if (change === "delete") return [null, 1, undefined, 0];
    const map = value ?? new Map(range(0, 400).map((at) => [at, "x".repeat(100)]));
    if (change.field !== undefined) map.set(change.field % 400, `${change.field}`);
    if (change.endsAt !== undefined) context.endsAt = change.endsAt;
    if (change.alarm !== undefined) context.alarms = { due: change.alarm };
    return [null, 1, map, 1];
  },
  alarm: (value) => [null, 1, value, 1],
  query: () => [null, 1],
};

async function filled(node: RaftKVNode, keys: number, bytes = 100) {
  const store = await openStore({ kv: node.kv });
  for (let from = 0; from < keys; from += 1_000) {
    const some = range(from, Math.min(keys, from + 1_000));
    await Promise.all(some.map((key) => store.set(key, "x".repeat(bytes))));
  }
  return store;
}

it(`every point of a random history has the state of its moment (SEED=${SEED})`, async () => {
  const random = seeded(SEED);
  const below = (end: number) => Math.floor(random() * end);
  const open = async ({ kv }: RaftKVNode) => ({
    store: await openStore({ kv, policy: { maxShards: 8 } }),
    docs: await kv.openKeyspace("docs", documents),
  });
  await using cluster = await createTestCluster({ nodes: 3, start: open });
  const [node, ...others] = cluster.nodes as [(typeof cluster.nodes)[0], ...typeof cluster.nodes];
  let { store, docs } = await open(node);
  const storage = newStorage();
  const keys = (count: number) => range(0, count).map(() => [below(20), below(40)]);
  const later = () => Date.now() + HOUR_MS + below(HOUR_MS);
  const shards = async () => (await node.kv.shards("store")).map(({ name }) => name);
  const history: { time: number; content: Content }[] = [];
  const writes = [
    () => Promise.all(keys(10).map((key) => store.set(key, random()))),
    () => store.setMany(keys(10).map((key) => [key, random()])),
    () => Promise.all(keys(10).map((key) => store.delete(key))),
    () => Promise.all(keys(5).map((key) => store.expire(key, HOUR_MS + below(HOUR_MS)))),
    () => Promise.all(keys(5).map((key) => store.set(key, 0, { ttl: 1 }))),
    () => store.clear({ prefix: [below(20)] }),
    () => docs.command(below(3), { field: below(10_000) }),
    () => docs.command(below(3), pick<Change>(random, [{ endsAt: later() }, { alarm: later() }])),
    () => docs.command(below(3), "delete"),
  ];
  const events = [
    async () => cluster.split("store", pick(random, await shards())),
    () => node.fleet.admin.transferLeader("store_0", pick(random, cluster.nodes).name),
    () => {
      const { time } = pick(random, history);
      return node.fleet.admin.restore(storage.location, { time, exact: true });
    },
    async () => (await shards()).length > 1 && cluster.merge("store"),
    async () => {
      await node.kv.deregisterKeyspace("docs");
      ({ store, docs } = await open(node));
      await Promise.all(others.map(open));
    },
    async () => {
      const victim = pick(random, others);
      await cluster.kill(victim);
      await cluster.restart(victim);
      await cluster.settled();
    },
    // The left shard ends up with its former range.
    () => cluster.split("store", "store_0").then(() => cluster.merge("store")),
  ];
  await store.setMany(keys(800).map((key) => [key, "x".repeat(100)]));
  let increments = 0;
  for (let round = 0; round < (IS_LONG ? 200 : 3 * events.length); round++) {
    for (let count = below(5); count > 0; count--) await pick(random, writes)();
    if (round % 3 === 2) {
      await (IS_LONG ? pick(random, events) : events[(round - 2) / 3])!();
      await pick(random, writes)();
    }
    const point = await addPoint(pick(random, cluster.nodes), storage);
    history.push({ time: point.time, content: await presentContent(node) });
    if (!point.isFull) increments++;
  }
  for (const { time, content } of history)
    expect(await contentOf(storage.location, { time })).toEqual(content);
  expect(increments).toBeGreaterThan(0);
}, 300_000);

it("uploads the changed keys alone, and nothing while the cluster is idle", async () => {
  const [node, storage] = [await openNode(), newStorage()];
  const store = await filled(node, 10_000);
  const full = await addPoint(node, storage);
  expect(full).toMatchObject({ number: 1, isFull: true, keys: 10_000, bytes: full.uploadedBytes });
  expect(await addPoint(node, storage)).toMatchObject({ isFull: false, uploadedBytes: 0 });
  await store.setMany(range(9_995, 10_005).map((key) => [key, "new"]));
  await store.deleteMany(range(0, 10));
  const point = await addCheckedPoint(node, storage);
  expect(point).toMatchObject({ isFull: false, keys: 9_995 });
  expect(point.uploadedBytes).toBeLessThan(full.uploadedBytes / 200);

  const other = await openNode();
  await other.fleet.admin.restore(storage.location);
  expect(await presentContent(other)).toEqual(await presentContent(node));
});

it("bounds the increments of a long series without copying the unchanged keys again", async () => {
  const [node, storage] = [await openNode(), newStorage()];
  const store = await filled(node, 2_000);
  const full = await addPoint(node, storage);
  let uploaded = 0;
  for (let round = 0; round < 3 * INCREMENTS_MAX; round++) {
    await Promise.all([store.set(round + 1, round), store.delete(round), store.set(-1, round)]);
    const point = await addPoint(node, storage);
    uploaded += point.uploadedBytes;
    const { keyspaces } = await manifestOf(point);
    expect(keyspaces[0]?.layers.length).toBeLessThanOrEqual(INCREMENTS_MAX);
  }
  expect(uploaded).toBeLessThan(full.uploadedBytes / 4);
  await addCheckedPoint(node, storage);
});

it("stays incremental while keys are evicted to disk", async () => {
  const memory = 16 * 2 ** 20;
  const node = await openNode({ dataDir: scratchDirectory(), memory, durability: "buffered" });
  const [store, storage] = [await filled(node, 500, 1_000), newStorage()];
  const kept = (await manifestOf(await addPoint(node, storage))).keyspaces[0]?.layers[0];
  await store.deleteMany(range(0, 50));
  for (let from = 0; from < 200; from += 10)
    await Promise.all(
      range(from, from + 10).map((at) => store.set([at], "y".repeat(100_000), { timeout: 60_000 })),
    );
  await waitForEvictedKeys(node, "store_0", 100);
  await store.deleteMany([...range(50, 100), [0]]);
  await store.set(100, "changed");
  const { layers = [] } =
    (await manifestOf(await addCheckedPoint(node, storage))).keyspaces[0] ?? {};
  expect(layers).toEqual([kept, expect.objectContaining({ keys: 301, replaces: [] })]);
});

it("notices a state that was rolled back and has reached the same versions again", async () => {
  const [dataDir, copy, storage] = [scratchDirectory(), scratchDirectory(), newStorage()];
  const write = async (value: string) => {
    const node = await openNode({ dataDir });
    await (await openStore({ kv: node.kv })).set("key", value);
    await addCheckedPoint(node, storage);
    await node.close();
  };
  await write("a");
  cpSync(dataDir, copy, { recursive: true });
  await write("b");
  rmSync(dataDir, { recursive: true });
  cpSync(copy, dataDir, { recursive: true });
  await write("c");
  expect((await contentOf(storage.location)).store?.get('"key"')?.[0]).toBe("c");
});

it("starts over if a keyspace appears before the cut, or disappears", async () => {
  const [node, storage] = [await openNode(), newStorage()];
  await filled(node, 10);
  const { openScans } = SnapshotCoordinator.prototype;
  const steps = [
    async () => (await node.kv.openKeyspace("docs", documents)).command(1, {}),
    () => undefined,
    () => node.kv.deregisterKeyspace("docs"),
  ];
  using _ = vi.spyOn(SnapshotCoordinator.prototype, "openScans").mockImplementation(async function (
    this: SnapshotCoordinator,
    keyspaces,
  ) {
    await steps.shift()?.();
    return openScans.call(this, keyspaces);
  });
  expect(await addPoint(node, storage)).toMatchObject({ keys: 11 });
  expect(await addPoint(node, storage)).toMatchObject({ keys: 10 });
});

it("takes a new cut if a pinned shard is lost, and leaves no file of the first", async () => {
  const [node, storage] = [await openNode(), newStorage()];
  const store = await filled(node, 1_000);
  await addPoint(node, storage);
  await store.delete(1);
  const { next } = ClusterSource.prototype;
  using _ = vi.spyOn(ClusterSource.prototype, "next").mockImplementationOnce(async function (
    this: ClusterSource,
    reading,
  ) {
    await Promise.all([this.close(reading), store.delete(2)]);
    return next.call(this, reading);
  });
  const point = await addCheckedPoint(node, storage);
  expect(point).toMatchObject({ isFull: false, keys: 998 });
  expect(dataFilesOf(point)).toHaveLength(2);
});
