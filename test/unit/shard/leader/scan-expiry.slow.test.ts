/** A key that a read has shown as expired stays expired, whatever the next leader's clock says. */
import { join } from "node:path";
import { expect, it, vi } from "vitest";
import { FEED_UNAVAILABLE_MS } from "../../../../ts/base/limits.ts";
import { type CallOptions, openStore, type Store } from "../../../../ts/index.ts";
import { ExpiryScanner } from "../../../../ts/shard/leader/expiry/expiry.ts";
import { NativeShard } from "../../../../ts/shard/leader/native-shard.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { coreOf, replicaOf } from "../../../integration/node/support/internals.ts";
import { scratchDirectory } from "../../../integration/node/support/nodes.ts";
import { collect } from "../../../integration/node/support/waiting.ts";

const MINUTE_MS = 60_000;
const STALE: CallOptions = { consistency: "stale" };

const open = ({ kv }: TestNode) =>
  openStore({ kv, policy: { maxShards: 1 }, ordered: true, localReads: false });

/** Steps the clock of one node. */
function setClock(node: TestNode, aheadMs: number): void {
  const { engine } = coreOf(node);
  const { groupTime } = engine;
  engine.timeOfDay = () => Date.now() + aheadMs;
  engine.groupTime = (group) => Math.max(groupTime(group), engine.timeOfDay());
}

/** Keeps the scanner from deleting the key, which on a large shard it would not reach in time. */
function stallScanner() {
  return vi
    .spyOn(ExpiryScanner.prototype as unknown as { poll(): Promise<void> }, "poll")
    .mockResolvedValue();
}

const SCANS: Record<string, (store: Store) => Promise<number>> = {
  keys: async (store) => (await collect(store.keys())).length,
  count: (store) => store.count(),
  list: async (store) => (await store.list()).entries.length,
};

it.each(Object.keys(SCANS))("%s commits the time at which it omits a key", async (scan) => {
  using _ = stallScanner();
  await using cluster = await createTestCluster({ start: open });
  await cluster.settled();
  const leader = await cluster.leaderOf("store_0");
  const store = await open(leader);
  await store.set("code", 1234, { ttl: MINUTE_MS });
  const { applied } = replicaOf(leader, "store_0");
  expect(await SCANS[scan]!(store)).toBe(1);
  expect(replicaOf(leader, "store_0").applied).toBe(applied);

  setClock(leader, 2 * MINUTE_MS);
  expect(await SCANS[scan]!(store)).toBe(0);
  await cluster.kill(leader);
  const survivor = await open(cluster.nodes.find((node) => node !== leader)!);
  expect(await survivor.get("code", { retry: 20 })).toBeUndefined();
});

it("a follower's fast clock does not hide a key from stale reads", async () => {
  await using cluster = await createTestCluster({ start: open });
  await cluster.settled();
  const leader = await cluster.leaderOf("store_0");
  const follower = cluster.nodes.find((node) => node !== leader)!;
  const store = await open(follower);
  await store.set("code", 1234, { ttl: MINUTE_MS });
  await vi.waitUntil(() => store.get("code", STALE), MINUTE_MS);
  setClock(follower, 2 * MINUTE_MS);
  expect([await store.get("code", STALE), await store.count(STALE)]).toEqual([1234, 1]);
});

it.each([
  {},
  { prefix: ["codes"] },
  {
    keys: [
      ["codes", 1],
      ["codes", 2],
    ],
  },
])(
  "a watch on %j shows neither an expired value nor its deletion, even if resumed",
  async (selection) => {
    const stalled = new Set<ExpiryScanner>();
    using scanner = stallScanner().mockImplementation(async function (this: ExpiryScanner) {
      stalled.add(this);
    });
    await using cluster = await createTestCluster({ start: open });
    await cluster.settled();
    const leader = await cluster.leaderOf("store_0");
    const store = await open(leader);
    await store.set(["codes", 1], "expires", { ttl: MINUTE_MS });
    await store.set(["codes", 2], "stays", { ttl: 60 * MINUTE_MS });
    setClock(leader, 2 * MINUTE_MS);
    expect(await store.count()).toBe(1);

    const follower = await open(cluster.nodes.find((node) => node !== leader)!);
    using _ = vi.spyOn(NativeShard.prototype, "deleteExpired").mockImplementation(() => {
      scanner.mockRestore();
      for (const one of stalled) one.startAgain();
      stalled.clear();
    });
    const seen: unknown[] = [];
    let from = "";
    for (const _turn of [1, 2]) {
      const watch = follower.watch({ ...selection, present: true, from });
      for await (const { before, after } of watch) {
        seen.push([before, after]);
        from = watch.token;
        break;
      }
      await store.set(["codes", 1], "new");
    }
    expect(seen).toEqual([
      [undefined, "stays"],
      [undefined, "new"],
    ]);
  },
);

it("a watch keeps waiting for a leader that has paused expiry", async () => {
  using _ = stallScanner();
  await using cluster = await createTestCluster({ nodes: 1, start: open });
  const leader = await cluster.leaderOf("store_0");
  const store = await open(leader);
  await store.set("code", 1234, { ttl: MINUTE_MS });
  setClock(leader, 2 * MINUTE_MS);
  using asked = vi.spyOn(NativeShard.prototype, "deleteExpired");
  const first = store.watch({ present: true })[Symbol.asyncIterator]();
  const change = first.next();
  await vi.waitUntil(() => asked.mock.calls.length > 1, MINUTE_MS);
  const now = performance.now.bind(performance);
  using _later = vi
    .spyOn(performance, "now")
    .mockImplementation(() => now() + 2 * FEED_UNAVAILABLE_MS);
  await vi.waitUntil(() => asked.mock.calls.length > 4, MINUTE_MS);
  await store.set("code", 5678);
  expect((await change).value?.after).toBe(5678);
  await first.return?.();
});

it("a backup ignores the fast clock of a leader without the module", async () => {
  await using cluster = await createTestCluster({ start: (node) => node.kv.init() });
  const [first, ...others] = cluster.nodes as [TestNode, TestNode, TestNode];
  const store = await open(first);
  await cluster.waitFor("three replicas", async () => {
    return (await first.kv.shards("store"))?.[0]?.members.length === 3;
  });
  await store.set("code", 1234, { ttl: 10 * MINUTE_MS });
  await cluster.kill(first);
  for (const node of others) setClock(node, 20 * MINUTE_MS);
  const backup = await others[0].fleet.admin.backup(join(scratchDirectory(), "backup"));
  expect(backup).toMatchObject({ keys: 1 });
});
