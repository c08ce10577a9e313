/** Eviction from the leader's key cache. */
import { createHash } from "node:crypto";
import { expect, it } from "vitest";
import { CachedKey } from "../../../../ts/shard/cache/cached-key.ts";
import { MISSING } from "../../../../ts/shard/cache/committed.ts";
import { CacheEvictor, KeyCache } from "../../../../ts/shard/cache/key-cache.ts";
import type { Shard } from "../../../../ts/shard/protocol/entry.ts";
import { collectGarbage } from "../../../garbage.ts";

/** Enough memory to cache about 800 keys. */
const MEMORY = 4 * 1024 * 1024;
const KEYS_MAX = 1_000;

const fingerprintOf = (name: string) => createHash("md5").update(name).digest().readInt32LE();

/** Creates a shard's key cache with no-op callbacks. */
function keysOf(group: number, heap: CacheEvictor) {
  const shard: Shard = {
    group,
    gate: null,
    owns: () => true,
    has: () => true,
    answer: () => undefined,
  };
  const index = new Map();
  const keys = new KeyCache(shard, index, { openFrom: () => 0, evicted: () => undefined }, heap);
  const add = (name: string) => {
    const key = new CachedKey(shard, name, name, 0, fingerprintOf(name), 0);
    keys.add(key);
    return key;
  };
  return { keys, index, add };
}

it("all shards share one cache limit, and hot keys stay cached", () => {
  const heap = new CacheEvictor(MEMORY);
  const shards = Array.from({ length: 20 }, (_, group) => keysOf(group + 1, heap));
  const [first] = shards;
  const used = first!.add("used");
  for (let round = 0; round < 200; round++) {
    for (const { add } of shards) for (let at = 0; at < 5; at++) add(`${round}-${at}`);
    used.isInUse = true;
    heap.trim();
  }
  const inUse = shards.reduce((sum, { index }) => sum + index.size, 0);
  expect(inUse).toBeLessThan(KEYS_MAX);
  expect(inUse).toBeGreaterThan(KEYS_MAX / 2);
  expect(first!.keys.find("used")).toBe(used);
});

it("beyond its initial size, the cache keeps only keys that are used again", () => {
  const heap = new CacheEvictor(2 ** 40);
  const { keys, index, add } = keysOf(1, heap);
  const firstKeys = 32_768;
  for (let at = 0; at < firstKeys; at++) {
    add(`first ${at}`);
    heap.trim();
  }
  expect(index.size).toBe(firstKeys);
  let count = 0;
  const othersCome = () => {
    for (let left = 50_000; left > 0; left--) {
      add(`${count++}`);
      heap.trim();
    }
    expect(index.size - firstKeys).toBeLessThan(10_000);
  };
  const soon = add("soon");
  soon.isInUse = true;
  add("late");
  othersCome();
  expect(keys.find("soon")).toBe(soon);
  expect(keys.find("late")).toBeUndefined();
  const late = add("late");
  othersCome();
  expect([keys.find("soon"), keys.find("late")]).toEqual([soon, late]);
});

it("a large cache readmits queried keys and large values, but not small values that are only written", () => {
  const heap = new CacheEvictor(2 ** 40);
  const { keys, add } = keysOf(1, heap);
  for (let at = 0; at < 140_000; at++) {
    add(`hot ${at}`).isInUse = true;
    heap.trim();
  }
  const cachedAfterUse = (round: number) => {
    keys.weigh(add("written"), 200);
    keys.weigh(add("large"), 10_000);
    heap.asked(add("queried"));
    for (let at = 0; at < 2_000; at++) {
      add(`${round}-${at}`);
      heap.trim();
    }
    return ["written", "large", "queried"].filter((name) => keys.find(name) !== undefined);
  };
  expect(cachedAfterUse(1)).toEqual([]);
  expect(cachedAfterUse(2)).toEqual(["large", "queried"]);
});

it("keys that are queried only once are evicted", () => {
  const heap = new CacheEvictor(2 ** 40);
  const { index, add } = keysOf(1, heap);
  for (let at = 0; at < 60_000; at++) {
    const key = add(`${at}`);
    heap.asked(key);
    heap.trim();
    key.isInUse = true;
  }
  expect(index.size).toBeLessThan(35_000);
});

it("large values are weighted by their size", () => {
  const heap = new CacheEvictor(MEMORY);
  const { keys, index, add } = keysOf(1, heap);
  for (let at = 0; at < 100; at++) {
    keys.weigh(add(`${at}`), 100_000);
    heap.trim();
  }
  expect(index.size).toBeLessThan(10);
});

it("one oversized value stays cached without evicting the others", () => {
  const heap = new CacheEvictor(MEMORY);
  const { index, keys, add } = keysOf(1, heap);
  add("light");
  keys.weigh(add("heavy"), MEMORY);
  heap.trim();
  expect([index.size, heap.isOverfull]).toEqual([2, false]);
  keys.weigh(add("another"), MEMORY);
  expect(heap.isOverfull).toBe(true);
  heap.trim();
  expect(index.has("heavy") && index.has("another")).toBe(false);
});

it("evicted keys can be garbage-collected", async () => {
  const { keys, add } = keysOf(1, new CacheEvictor(MEMORY));
  const dropped: WeakRef<CachedKey>[] = [];
  for (let at = 0; at < 10_000; at++) {
    const key = add(`${at}`);
    dropped.push(new WeakRef(key));
    keys.drop(key);
  }
  // A collection in progress retains objects allocated during it, so poll.
  const left = () => {
    collectGarbage();
    return dropped.filter((key) => key.deref() !== undefined).length;
  };
  await expect.poll(left).toBeLessThan(100);
});

it("a new key reuses the savepoint of an evicted one, but neither its value nor an oversized buffer", () => {
  const { keys, add } = keysOf(1, new CacheEvictor(MEMORY));
  const committed = (name: string, text: string) => {
    const key = add(name);
    key.adopt(MISSING);
    key.set({ text }, 1);
    key.capture();
    const { savepoint } = key;
    // Otherwise the value would count as unchanged, and not be written.
    expect(savepoint!.isCommitted).toBe(false);
    key.begin();
    expect([key.rebuild(), key.value]).toEqual([true, { text }]);
    return { key, savepoint, memory: savepoint!.encoded.buffer };
  };
  const first = committed("first", "x".repeat(500));
  keys.drop(first.key);
  expect(first.key.rebuild()).toBe(false);
  const same = committed("same", "x".repeat(500));
  expect(same.memory).toBe(first.memory);
  keys.drop(same.key);
  const shorter = committed("shorter", "y".repeat(400));
  expect(shorter.memory).toBe(first.memory);
  keys.drop(shorter.key);
  const tiny = committed("tiny", "z");
  expect(tiny.savepoint).toBe(first.savepoint);
  expect(tiny.memory.byteLength).toBeLessThan(100);
  const large = committed("large", "x".repeat(2_000));
  keys.drop(large.key);
  expect(committed("last", "x".repeat(2_000)).savepoint).not.toBe(large.savepoint);
});
