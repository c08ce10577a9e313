/** Cache eviction: size limits, LRU order and overhead. */
import { expect, it, vi } from "vitest";
import { Cache } from "../../../ts/parts/cache/cache.ts";
import { type CacheKeyspace, cacheModule } from "../../../ts/parts/cache/module.ts";
import { type CacheOptions, openCache, openPart } from "../../../ts/parts/index.ts";
import {
  createTestCluster,
  type TestCluster,
  type TestNode,
} from "../../../ts/tools/testing/index.ts";
import { expectCode } from "../node/support/errors.ts";
import { eventually, sleep } from "../node/support/waiting.ts";

const lifetime = 3_600_000;
const ALL = Number.POSITIVE_INFINITY;

function open({ kv }: TestNode, options: Partial<CacheOptions>): Promise<Cache> {
  return openCache("cache", { kv, lifetime, ...options });
}

function keyspaceOf({ nodes }: TestCluster): Promise<CacheKeyspace> {
  return openPart("cache", cacheModule, { kv: nodes[0]!.kv });
}

function keysOf(name: string, count: number): string[] {
  return Array.from({ length: count }, (_, at) => `${name} ${at}`);
}

async function present(cache: Cache, keys: readonly string[]): Promise<string[]> {
  const values = await Promise.all(keys.map((key) => cache.get(key)));
  return keys.filter((_, at) => values[at] !== undefined);
}

/** Sets keys with `clients` concurrent writes. */
async function fill(cache: Cache, keys: readonly string[], clients = 10): Promise<void> {
  for (let at = 0; at < keys.length; at += clients)
    await Promise.all(keys.slice(at, at + clients).map((key) => cache.set(key, key)));
}

it.each([1, 5])(
  "retains only the newest entries after each write with maxEntries %i",
  async (maxEntries) => {
    await using cluster = await createTestCluster({ nodes: 1 });
    const cache = await open(cluster.nodes[0]!, { maxEntries });
    const keys = keysOf("key", 20);
    for (const [at, key] of keys.entries()) {
      await sleep(2);
      await (at % 2 === 0 ? cache.set(key, key) : cache.wrap(key, () => key));
      const listed: unknown[] = [];
      for await (const each of (await keyspaceOf(cluster)).keys()) listed.push(each);
      expect(listed).toContain(key);
      expect(listed.length).toBeLessThanOrEqual(maxEntries);
      expect(listed.length).toBeGreaterThanOrEqual(Math.min(at + 1, maxEntries * 0.8));
      expect(new Set(listed)).toEqual(new Set(keys.slice(at + 1 - listed.length, at + 1)));
    }
  },
);

it("stays near its limit with three writers, even after one crashes", async () => {
  await using cluster = await createTestCluster({ nodes: 3 });
  const [maxEntries, clients] = [1_000, 20];
  const policy = { minShards: 4, maxShards: 4 };
  const caches = await Promise.all(cluster.nodes.map((it) => open(it, { maxEntries, policy })));
  const { kv } = cluster.nodes[0]!;
  const keyspace = await openPart("cache", cacheModule, { kv, policy });
  const count = async () => (await keyspace.shards()).reduce((all, { keys }) => all + keys, 0);
  for (const round of ["first", "second"]) {
    const writers = round === "first" ? caches : caches.slice(0, 2);
    let [most, isOver] = [0, false];
    const counting = (async () => {
      for (; !isOver; await sleep(5)) most = Math.max(most, await count());
    })();
    await Promise.all(writers.map((it, by) => fill(it, keysOf(`${round} ${by}`, 2_000), clients)));
    isOver = true;
    await counting;
    expect(most).toBeGreaterThan(maxEntries * 0.8);
    expect(most).toBeLessThanOrEqual(
      maxEntries * 1.1 + writers.length * (maxEntries / 5 + 2 * clients),
    );
    if (round === "first") await cluster.kill(cluster.nodes[2]!);
  }
  expect(await present(caches[0]!, keysOf("first 2", 2_000))).toEqual([]);
  expect(await count()).toBeGreaterThan(maxEntries * 0.4);
});

it("retains read entries with their tags and TTLs, and evicts unused tags", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const cache = await open(cluster.nodes[0]!, { maxEntries: 200 });
  const [read, unread] = [keysOf("read", 10), keysOf("unread", 10)];
  for (const key of read) await cache.set(key, key, { tags: ["read"] });
  for (const key of unread) await cache.set(key, key, { tags: [key] });
  const keyspace = await keyspaceOf(cluster);
  const before = await keyspace.query("read 0", "use");
  for (let round = 0; round < 100; round++) {
    await sleep(2);
    await fill(cache, keysOf(`other ${round}`, 10));
    expect(await present(cache, read)).toEqual(read);
  }
  expect(await present(cache, unread)).toEqual([]);
  expect(await keyspace.query(["tag", "unread 0"], null)).toBeUndefined();
  expect((await keyspace.query("read 0", "use"))!.left).toBeLessThanOrEqual(before!.left! - 200);
});

it("records reads only when nearly full, and once per entry", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const keyspace = await keyspaceOf(cluster);
  const cache = new Cache(keyspace, lifetime, lifetime, { entries: 10, bytes: ALL });
  const keys = keysOf("key", 10);
  const command = vi.spyOn(keyspace, "command");
  const readOften = async () => {
    for (let round = 0; round < 5; round++) {
      await sleep(2);
      await present(cache, [...keys, ...keys]);
      await Promise.all(command.mock.results.map(({ value }) => value));
    }
    return command.mock.calls.flatMap(([key, { type }]) => (type === "use" ? [key] : []));
  };
  await fill(cache, keys.slice(0, 2));
  expect(await readOften()).toEqual([]);
  await fill(cache, keys.slice(2));
  await expect.poll(readOften).toEqual(expect.arrayContaining(keys.slice(0, 2)));
  const noted = await readOften();
  expect(new Set(noted).size).toBe(noted.length);
});

it("enforces maxBytes, keeps one large entry and rejects an oversized one", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const cache = await open(cluster.nodes[0]!, { maxBytes: 100_000, maxEntries: 1_000 });
  const keys = keysOf("key", 30);
  for (const key of keys) await sleep(2).then(() => cache.set(key, Buffer.alloc(10_000)));
  await expect.poll(async () => (await present(cache, keys)).length).toBeLessThan(10);
  const left = await present(cache, keys);
  expect(left.length).toBeGreaterThanOrEqual(7);
  expect(left).toEqual(keys.slice(-left.length));
  await sleep(2);
  await cache.set("large", "x".repeat(95_000));
  await expect.poll(() => present(cache, [...keys, "large"])).toEqual(["large"]);

  const tooLarge = "x".repeat(100_000);
  const error = await expectCode(() => cache.set("large", tooLarge), "INVALID_ARGUMENT");
  expect(error.message).toMatch(/takes 1000\d\d bytes.*limited to 100000.*maxBytes/);
  await expectCode(() => cache.wrap("other", () => tooLarge), "INVALID_ARGUMENT");
  await expectCode(() => cache.set("other", () => 1), "DATA_CLONE");
  expect(await cache.get("large")).toHaveLength(95_000);
  expect(await cache.wrap("other", () => 1)).toBe(1);
});

it("evicts a portion of the entries written without a limit, but no leases", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const keys = keysOf("key", 3_000);
  await fill(await open(cluster.nodes[0]!, {}), keys, 1_000);
  const cache = await open(cluster.nodes[0]!, { maxEntries: 1_000 });
  let end = (_: string) => {};
  const compute = vi.fn(() => new Promise<string>((resolve) => (end = resolve)));
  const computing = cache.wrap("slow", compute);
  await expect.poll(() => compute.mock.calls).toHaveLength(1);
  await cache.set("new", 1);
  const keyspace = await keyspaceOf(cluster);
  await expect.poll(async () => (await keyspace.shards())[0]!.keys).toBeLessThan(1_100);
  end("found");
  await computing;
  expect(await present(cache, ["new", "slow"])).toEqual(["new", "slow"]);
  expect((await present(cache, keys)).length).toBeGreaterThan(300);
});

it("does not count pending computations against the limit", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const cache = await open(cluster.nodes[0]!, { maxEntries: 5 });
  const ends: (() => void)[] = [];
  const compute = () => new Promise<void>((resolve) => ends.push(resolve));
  const computing = keysOf("slow", 20).map((key) => cache.wrap(key, compute));
  await expect.poll(() => ends).toHaveLength(20);
  await fill(cache, keysOf("key", 5), 1);
  expect(await present(cache, keysOf("key", 5))).toHaveLength(5);
  for (const end of ends) end();
  await Promise.all(computing);
});

it("accepts writes while eviction fails and catches up later", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const keyspace = await keyspaceOf(cluster);
  const cache = new Cache(keyspace, lifetime, lifetime, { entries: 2, bytes: ALL });
  const keys = keysOf("key", 9);
  // Simulates a shard without quorum, then a leader of an older release that ignores `trim`.
  const trim = vi.spyOn(keyspace, "commandOnAllKeys").mockRejectedValue(new Error("no leader"));
  await fill(cache, keys.slice(0, 4), 1);
  trim.mockResolvedValue(0);
  await fill(cache, keys.slice(4, 8), 1);
  expect(await present(cache, keys)).toHaveLength(8);
  trim.mockRestore();
  await fill(cache, keys.slice(8));
  expect(await present(cache, keys)).toHaveLength(2);
});

it("blocks writers only while overfull, not for the whole eviction pass", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const keyspace = await keyspaceOf(cluster);
  const cache = new Cache(keyspace, lifetime, lifetime, { entries: 100, bytes: ALL });
  const keys = keysOf("key", 150);
  const trim = vi.spyOn(keyspace, "commandOnAllKeys").mockReturnValue(new Promise(() => {}));
  let written = 0;
  const writing = (async () => {
    for (const key of keys) await cache.set(key, ++written);
  })();
  await expect.poll(() => written).toBeGreaterThanOrEqual(110);
  await sleep(200);
  expect(written).toBeLessThanOrEqual(121);
  // Simulate the progress of the unfinished eviction.
  for (const key of keys.slice(0, 50)) await cache.delete(key);
  await writing;
  expect(trim).toHaveBeenCalledOnce();
});

it("rejects invalid size limits", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  for (const name of ["maxEntries", "maxBytes"]) {
    for (const most of [0, -1, 1.5, Number.NaN, "1 GiB", null]) {
      const error = await expectCode(
        () => open(cluster.nodes[0]!, { [name]: most }),
        "INVALID_OPTION",
      );
      expect(error.message).toContain(name);
    }
  }
});

it.each(["wrap", "set"])("counts the tags of a %s that fails", async (how) => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const cache = await open(cluster.nodes[0]!, { maxEntries: 10 });
  for (const key of keysOf("key", 60)) {
    const options = { tags: [key] };
    const failing =
      how === "set"
        ? cache.set(key, () => 1, options)
        : cache.wrap(key, () => Promise.reject(new Error("no such user")), options);
    await expect(failing).rejects.toThrow();
  }
  const [shard] = await (await keyspaceOf(cluster)).shards();
  expect(shard?.keys).toBeLessThan(15);
});

it("evicts from one process at a time and takes over from a crashed one", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const keyspace = await keyspaceOf(cluster);
  await fill(await open(cluster.nodes[0]!, {}), keysOf("old", 3_000), 500);
  await keyspace.command(["tag", ""], { type: "lease", id: "dead", stale: null, lifetime: 300 });
  const visits = vi.spyOn(keyspace, "commandOnAllKeys");
  const most = { entries: 2_000, bytes: ALL };
  const caches = [1, 2, 3].map(() => new Cache(keyspace, lifetime, lifetime, most));
  await Promise.all(caches.map((cache) => cache.set("new", 1)));
  await eventually("room", async () => (await keyspace.shards())[0]!.keys <= most.entries);
  expect(visits).toHaveBeenCalledTimes(1);
});
