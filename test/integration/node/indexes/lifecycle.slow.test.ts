/** Declared indexes through builds, restarts, transfers, eviction, removal and restores. */
import { join } from "node:path";
import { expect, it, onTestFinished, vi } from "vitest";
import { type IndexProgress, openStore, type RaftKVError } from "../../../../ts/index.ts";
import { LocalKeyspaces } from "../../../../ts/node/keyspaces/local-keyspaces.ts";
import { LocalShards } from "../../../../ts/node/keyspaces/local-shards.ts";
import { Leadership } from "../../../../ts/shard/leader/leadership.ts";
import { newClient } from "../../clients/members.ts";
import { range } from "../listing/support.ts";
import { freeAddresses, startCluster } from "../support/cluster.ts";
import { coreOf } from "../support/internals.ts";
import { mapModule } from "../support/modules.ts";
import { openNode, QUICK, scratchDirectory } from "../support/nodes.ts";
import { eventually } from "../support/waiting.ts";
import { fillRanked, INDEXES, keysIn, openIndexed } from "./support.ts";

const ONE_SHARD = { maxShards: 1 };
const BUFFERED = { ...QUICK, durability: "buffered" } as const;

it("builds online with progress, and continues after a restart", async () => {
  const options = { ...BUFFERED, dataDir: scratchDirectory() };
  const node = await openNode(options);
  const map = await openIndexed(node, {}, ONE_SHARD);
  await fillRanked(map, range(0, 6_000));

  const { indexKeys } = Leadership.prototype;
  const steps = vi.spyOn(Leadership.prototype, "indexKeys");
  onTestFinished(() => steps.mockRestore());
  steps.mockImplementationOnce(indexKeys).mockReturnValue(new Promise(() => {}));
  const events: IndexProgress[] = [];
  node.kv.events.on("indexProgress", (event) => events.push(event));
  const opening = openIndexed(node, INDEXES, ONE_SHARD).catch(() => undefined);
  await eventually("progress", () => events.some((it) => it.index === "rank" && it.progress > 0));
  expect((await map.index("rank").status()).progress).toBeCloseTo(2_048 / 6_000, 1);
  await expect(map.index("rank").list({ retry: 0 })).rejects.toMatchObject({ code: "SHARD_BUSY" });
  await fillRanked(map, range(3_000, 6_500), (key) => key);
  await Promise.all(range(0, 500).map((key) => map.command(key, "unset")));
  await node.close();
  await opening;

  steps.mockReset().mockImplementation(indexKeys);
  const reopened = await openIndexed(await openNode(options), {}, ONE_SHARD);
  const expected = [...range(500, 3_000).reverse(), ...range(3_000, 6_500)];
  expect(await keysIn(reopened.index("rank"))).toEqual(expected);
  expect(await reopened.index("owner").count({ prefix: ["acme", "ada"] })).toBe(3_000);
});

it("reports the existing keys that an index cannot hold, until they are corrected", async () => {
  const node = await openNode(QUICK);
  const map = await openIndexed(node, {});
  await fillRanked(map, range(0, 30), (key) => (key < 12 ? Number.NaN : key));
  const warnings: RaftKVError[] = [];
  node.kv.events.on("warning", (warning) => warnings.push(warning));
  await openIndexed(node);
  const message = expect.stringMatching(/omits 12 of its keys, such as 0, .* stats.rank/);
  expect(warnings.filter(({ index }) => index)).toMatchObject([
    { code: "INVALID_TERM", index: "rank", message },
  ]);
  expect(await node.kv.listIndexes("map")).toEqual([
    {
      name: "owner",
      fields: INDEXES.owner,
      unique: false,
      progress: 1,
      isReady: true,
      invalid: 0,
      invalidKeys: [],
    },
    {
      name: "rank",
      fields: INDEXES.rank,
      unique: false,
      progress: 1,
      isReady: true,
      invalid: 12,
      invalidKeys: range(0, 10),
    },
  ]);
  expect(await keysIn(map.index("rank"), { reverse: true })).toEqual(range(12, 30).reverse());

  await map.command(0, "unset");
  await fillRanked(map, range(1, 12), (key) => key);
  expect(await map.index("rank").status()).toMatchObject({ invalid: 0 });
  expect(await keysIn(map.index("rank"))).toEqual(range(1, 30));
});

it("a cursor survives splits and merges, between which terms change", async () => {
  const node = await openNode(BUFFERED);
  const map = await openIndexed(node, INDEXES, { maxShards: 8 });
  await fillRanked(map, range(0, 600));
  const keys: unknown[] = [];
  let cursor: string | undefined;
  for (const [at, kind] of (
    ["split", "split", "merge", "split", "merge", "merge"] as const
  ).entries()) {
    const page = await map
      .index("owner")
      .list({ prefix: ["acme", "ada"], limit: 50, cursor, retry: 30 });
    keys.push(...page.entries.map(({ key }) => key));
    cursor = page.cursor;
    const moving = node.fleet.admin[kind]((await map.shards()).at(-1)!.name);
    await Promise.all([moving, fillRanked(map, range(0, 600), (key) => (key + at) % 600)]);
    expect(await keysIn(map.index("rank"))).toEqual(
      range(600 - at, 1_200 - at).map((key) => key % 600),
    );
  }
  expect(keys).toEqual(range(0, 300).map((at) => 2 * at));
});

it("follows changes to evicted keys, also on a replica that received a snapshot", async () => {
  const { nodes } = await startCluster(2, { ...BUFFERED, memory: 16 * 2 ** 20 }, scratchDirectory);
  const [first, second] = nodes as [(typeof nodes)[0], (typeof nodes)[0]];
  await first.kv.init();
  const options = { indexes: INDEXES, replicas: 1, policy: ONE_SHARD };
  const map = await first.kv.openKeyspace("map", mapModule, options);
  const count = 40_000;
  await fillRanked(map, range(0, count));
  await eventually("eviction", () => coreOf(first).engine.statistics().shardBytes < 8 * 2 ** 20);
  await fillRanked(map, range(0, 2_000), (key) => key);
  await Promise.all(range(2_000, 3_000).map((key) => map.command(key, "unset")));
  expect(await keysIn(map.index("rank"))).toEqual([
    ...range(3_000, count).reverse(),
    ...range(0, 2_000),
  ]);

  await openIndexed(second, INDEXES, ONE_SHARD);
  await first.kv.setKeyspaceOptions("map", { replicas: 2 });
  await eventually("two voters", async () => (await map.shards())[0]?.members.length === 2);
  await eventually("equal replicas", async () => (await first.fleet.admin.verify()).verified);
});

it("keeps an entry per element through eviction, a snapshot transfer and a restart", async () => {
  const options = { ...BUFFERED, memory: 16 * 2 ** 20, dataDir: scratchDirectory() };
  const [listen, other] = await freeAddresses(2);
  const first = await openNode({ ...options, listen });
  const indexes = { tag: [{ each: "tags" }] };
  const map = await openIndexed(first, indexes, ONE_SHARD);
  const tag = (keys: number[], from: number) =>
    Promise.all(keys.map((key) => map.command(key, { set: { tags: range(from, from + 100) } })));
  await tag(range(0, 2_000), 0);
  await eventually("eviction", () => coreOf(first).engine.statistics().shardBytes < 8 * 2 ** 20);
  await tag(range(0, 100), 50);
  await Promise.all(range(100, 200).map((key) => map.command(key, "unset")));
  const check = async (index: ReturnType<typeof map.index>) => {
    expect(await index.count({ retry: 30 })).toBe(190_000);
    expect(await keysIn(index, { start: [49], end: [51] })).toEqual([
      ...[...range(200, 2_000), ...range(0, 100), ...range(200, 2_000)],
    ]);
    expect(await keysIn(index, { prefix: [149], reverse: true })).toEqual(range(0, 100).reverse());
  };
  await check(map.index("tag"));
  await first.close();

  const again = await openNode({ ...options, listen });
  await check((await openIndexed(again, indexes, ONE_SHARD)).index("tag"));
  const joining = { ...options, dataDir: scratchDirectory(), listen: other, seeds: [listen!] };
  const copy = await openIndexed(await openNode(joining), indexes, ONE_SHARD);
  await eventually("two voters", async () => (await copy.shards())[0]?.members.length === 2);
  await eventually("equal replicas", async () => (await again.fleet.admin.verify()).verified);
});

it("keeps an index until it is dropped, so that two releases can run side by side", async () => {
  const { nodes, addresses } = await startCluster(2, QUICK, scratchDirectory);
  const [older, newer] = nodes as [(typeof nodes)[0], (typeof nodes)[0]];
  await newer.kv.init();
  const old = await openIndexed(older, { sort: ["stats.rank"] });
  const next = await openIndexed(newer, { owner: ["owner"] });
  await fillRanked(next, range(0, 4));
  const client = await newClient(addresses);
  const remote = await openIndexed(client, { sort: ["stats.rank"] });
  for (const map of [old, next, remote])
    expect(await keysIn(map.index("sort"))).toEqual([3, 2, 1, 0]);

  const conflict = { code: "INDEX_CONFLICT", message: expect.stringContaining("dropIndex") };
  await expect(openIndexed(newer, { sort: ["owner"] })).rejects.toMatchObject(conflict);
  await expect(openIndexed(client, { own: ["a"] })).rejects.toMatchObject({
    code: "ACCESS_DENIED",
  });
  await expect(client.kv.dropIndex("map", "sort")).rejects.toMatchObject({ code: "ACCESS_DENIED" });

  await newer.kv.dropIndex("map", "sort");
  for (const map of [old, remote]) {
    const isGone = () =>
      map
        .index("sort")
        .count()
        .then(
          () => false,
          ({ code }) => code === "NO_SUCH_INDEX",
        );
    await eventually("the removal", isGone);
  }
  await expect(newer.kv.dropIndex("map", "sort")).rejects.toMatchObject({ code: "NO_SUCH_INDEX" });
  await newer.kv.createIndex("map", "sort", ["owner"]);
  expect(await keysIn(next.index("sort"))).toEqual([0, 2, 1, 3]);
  for (const map of [old, remote])
    await expect(map.index("sort").list()).rejects.toMatchObject(conflict);
  await fillRanked(old, [9], () => Number.NaN);
  await eventually("equal replicas", async () => (await older.fleet.admin.verify()).verified);
});

it("a conflicting declaration leaves the running module bound", async () => {
  const node = await openNode(QUICK);
  const map = await openIndexed(node);
  const other = { ...mapModule, indexes: { rank: ["owner"] }, command: vi.fn() };
  const conflict = { code: "INDEX_CONFLICT", keyspace: "map", index: "rank" };
  await expect(node.kv.openKeyspace("map", other)).rejects.toMatchObject(conflict);
  await expect(node.kv.bindKeyspace("map", other)).rejects.toMatchObject(conflict);
  await fillRanked(map, [1]);
  expect(other.command).not.toHaveBeenCalled();
});

it("a new keyspace takes no indexes from a removed namesake in an outdated directory", async () => {
  const directory = vi.spyOn(LocalKeyspaces.prototype, "directory", "get");
  const configure = vi.spyOn(LocalShards.prototype, "configure");
  onTestFinished(() => void vi.restoreAllMocks());
  const node = await openNode(QUICK);
  await openIndexed(node, INDEXES, ONE_SHARD);
  const outdated = directory.mock.results.at(-1)!.value;
  await node.kv.deregisterKeyspace("map");
  const map = await openIndexed(node, {}, ONE_SHARD);

  directory.mockReturnValueOnce(outdated);
  (configure.mock.contexts.at(-1) as LocalShards).configure("map");
  await map.command(1, { set: { other: "a", stats: { rank: {} } } });
  await node.kv.createIndex("map", "other", ["other"]);
  expect(await keysIn(map.index("other"))).toEqual([1]);
});

it("binding a module to an existing keyspace adds its indexes", async () => {
  const node = await openNode(QUICK);
  await fillRanked(await openIndexed(node, {}), [1, 2]);
  const map = await node.kv.bindKeyspace("map", { ...mapModule, indexes: INDEXES });
  expect(await keysIn(map.index("rank"))).toEqual([2, 1]);
});

it("a client adds any index to a store, and to a keyspace those of the members' module", async () => {
  const { nodes, addresses } = await startCluster(1, QUICK, scratchDirectory);
  const module = { ...mapModule, indexes: INDEXES };
  await nodes[0]!.kv.init();
  await nodes[0]!.kv.bindKeyspace("map", module);
  const { kv } = await newClient(addresses);
  const map = await kv.openKeyspace("map", module);
  await fillRanked(map, [1, 2]);
  expect(await keysIn(map.index("rank"))).toEqual([2, 1]);

  const store = await openStore({ kv, indexes: { name: ["name"] } });
  await store.set(1, { name: "Ada" });
  const { entries } = await store.index("name").list({ prefix: ["Ada"] });
  expect(entries).toEqual([{ key: 1, value: { name: "Ada" } }]);
  await expect(store.set(2, { name: {} })).rejects.toMatchObject({ code: "INVALID_TERM" });
  await kv.openSchedules("schedules");
  await expect(kv.createIndex("schedules", "a", ["a"])).rejects.toMatchObject({
    code: "INVALID_OPTION",
  });
});

it("a restore adds the indexes of the backup, and keeps those of the cluster", async () => {
  const source = await openNode(QUICK);
  await fillRanked(await openIndexed(source), range(0, 300));
  const directory = join(scratchDirectory(), "backup");
  await source.fleet.admin.backup(directory);

  const empty = await openNode(QUICK);
  const map = await empty.kv.bindKeyspace("map", mapModule);
  await empty.fleet.admin.restore(directory);
  expect(await keysIn(map.index("rank"))).toEqual(range(0, 300).reverse());

  const used = await openNode(QUICK);
  const existing = await openIndexed(used, { rank: ["owner"] });
  await fillRanked(existing, [1], () => 5);
  await expect(used.fleet.admin.restore(directory)).rejects.toMatchObject({
    code: "RESTORE_CONFLICT",
  });
  expect(await used.kv.listIndexes("map")).toHaveLength(1);
  await used.fleet.admin.restore(directory, { overwrite: true });
  expect(await existing.index("rank").count({ prefix: ["bob"] })).toBe(150);
  expect(await existing.index("owner").count({ prefix: ["acme"] })).toBe(300);
});
