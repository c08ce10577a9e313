/** Indexes with an entry per array element. */
import { join } from "node:path";
import { fc } from "@fast-check/vitest";
import { expect, it } from "vitest";
import { defineModel, openStore, type RaftKVError } from "../../../../ts/index.ts";
import { range } from "../listing/support.ts";
import { openNode, QUICK, scratchDirectory } from "../support/nodes.ts";
import { keysIn } from "./support.ts";

const TAG = [{ each: "tags" }] as const;
const UNIQUE = { fields: TAG, unique: true } as const;
const TAKEN = { code: "UNIQUE_VIOLATION", index: "tag" };
const INVALID = { code: "INVALID_TERM", index: "tag" };
const policy = { minShards: 2, maxShards: 2 };

it("lists a key once for each distinct element in a range", async () => {
  const { kv } = await openNode(QUICK);
  const indexes = { tag: ["tenant", { each: "tags" }], sku: [{ each: "items.sku" }, "tenant"] };
  const store = await openStore({ kv, policy, indexes });
  await store.setMany([
    [1, { tenant: "acme", tags: ["vip", "eu", "vip"], items: [{ sku: 7 }, {}, { sku: [8, 9] }] }],
    [2, { tenant: "acme", tags: new Set(["us", "vip"]), items: { sku: 8 } }],
    [3, { tenant: "acme", tags: [], items: [null] }],
    [4, { tenant: "other", tags: "vip" }],
    [5, { tags: ["vip"] }],
    [6, [{ tenant: "acme", tags: ["vip"] }]],
  ]);
  const tag = store.index("tag");
  expect(await keysIn(tag, { prefix: ["acme", "vip"] })).toEqual([1, 2]);
  expect(await keysIn(tag)).toEqual([1, 2, 1, 2, 4]);
  expect(await tag.count({ prefix: ["acme"], start: ["acme", "f"] })).toBe(3);
  expect(await keysIn(store.index("sku"))).toEqual([1, 1, 2, 1]);
  expect(await tag.status()).toMatchObject({ fields: indexes.tag, isReady: true, invalid: 0 });

  await store.snapshot(async (view) => {
    await store.set(1, { tenant: "acme", tags: ["us"] });
    expect(await keysIn(view.index("tag"))).toEqual([1, 2, 1, 2, 4]);
  });
  await store.set(2, { tenant: "acme", tags: ["a", "b"] }, { ttl: 1 });
  await expect.poll(() => tag.count()).toBe(2);
  expect(await keysIn(tag)).toEqual([1, 4]);
});

it("lists a value whose large Map is stored in chunks", async () => {
  const { kv } = await openNode(QUICK);
  const model = defineModel({
    initial: () => ({ seen: new Map(range(0, 5_000).map((at) => [at, at])), tags: ["a"] }),
    commands: { tag: (value, tag: string) => value.tags.push(tag) },
    queries: { size: ({ seen }) => seen.size },
    indexes: { tag: TAG },
  });
  const large = await kv.openKeyspace("large", model);
  for (const tag of ["b", "c"]) await large.at("key").tag(tag);
  const { entries } = await large.index("tag").list({ query: "size" });
  expect(entries).toEqual(Array(3).fill({ key: "key", value: 5_000 }));
});

it("matches a scan after any writes, splits and merges", async () => {
  const { kv, fleet } = await openNode({ ...QUICK, durability: "buffered" });
  const indexes = { tag: ["tenant", { each: "items.tags" }] } as const;
  type Order = { tenant: number; items: { tags: number[] }[] };
  const store = await openStore<Order>({ kv, policy: { maxShards: 4 }, indexes });
  const item = fc.record({ tags: fc.array(fc.nat(5), { maxLength: 4 }) });
  const order = fc.record({ tenant: fc.nat(1), items: fc.array(item, { maxLength: 3 }) });
  const write = fc.tuple(fc.nat(15), fc.option(order), fc.constantFrom("put", "transaction"));
  const read = fc.record({ tenant: fc.nat(1), start: fc.nat(6), end: fc.nat(6) });
  const paging = fc.record({ reverse: fc.boolean(), limit: fc.integer({ min: 1, max: 9 }) });
  const call = { retry: 30 };
  let runs = 0;
  const reshard = async () => {
    const shards = await kv.shards("store");
    await fleet.admin[shards.length < 3 ? "split" : "merge"](shards.at(-1)!.name);
  };
  const property = fc.asyncProperty(fc.array(write), read, paging, async (writes, bounds, page) => {
    const moving = ++runs % 10 === 0 && reshard();
    for (const [key, value, way] of writes) {
      if (value === null) await store.delete(key, call);
      else if (way === "put") await store.set(key, value, call);
      else await store.transaction((tx) => tx.set(key, value));
    }
    const { tenant, start, end } = bounds;
    const values = await store.getMany(range(0, 16), call);
    const has = (key: number, tag: number) =>
      values[key]?.tenant === tenant && values[key].items.some(({ tags }) => tags.includes(tag));
    const expected = range(start, end).flatMap((tag) => range(0, 16).filter((it) => has(it, tag)));

    const selection = { start: [tenant, start], end: [tenant, end], ...call };
    const listed: unknown[] = [];
    let cursor: string | undefined;
    do {
      const found = await store.index("tag").list({ ...selection, ...page, cursor });
      listed.push(...found.entries.map(({ key }) => key));
      cursor = found.cursor;
    } while (cursor !== undefined);
    expect(listed).toEqual(page.reverse ? expected.toReversed() : expected);
    expect(await store.index("tag").count(selection)).toBe(expected.length);
    await moving;
  });
  await fc.assert(property, { numRuns: 60 });
});

it.each([true, false])("refuses too many elements in every write (unique: %s)", async (unique) => {
  const { kv } = await openNode(QUICK);
  const store = await openStore({ kv, policy, indexes: { tag: { fields: TAG, unique } } });
  // The engine applies puts by now.
  for (const key of range(0, 20)) await store.set(key, key);
  await store.set("ada", { tags: range(0, 1_000) });
  for (const tags of [range(0, 1_001), Array(1_001).fill(0), [1, {}], new Map()]) {
    const value = { tags };
    for (const write of [
      () => store.set("ada", value),
      () => store.setMany([["ada", value]]),
      () => store.setIfAbsent("new", value),
      () => store.compareAndSet("new", undefined, value),
      () => store.atomic().set(1, 1).set("ada", value).commit(),
      () => store.transaction((tx) => tx.set("ada", value)),
    ]) {
      await expect(write()).rejects.toMatchObject(INVALID);
    }
  }
  await expect(store.set("ada", { tags: range(0, 1_001) })).rejects.toThrow(
    /each:tags is too long. A key has at most 1000 elements in an index, so spread/,
  );
  expect(await store.index("tag").count()).toBe(1_000);
});

it("reports the keys that had too many elements before the index, also after a restore", async () => {
  const { kv, fleet } = await openNode(QUICK);
  const store = await openStore({ kv, policy });
  await store.set("long", { tags: range(0, 1_001) });
  await store.set("short", { tags: [1, 2] });
  const warnings: RaftKVError[] = [];
  kv.events.on("warning", (warning) => warning.index && warnings.push(warning));
  await kv.createIndex("store", "tag", TAG);
  const directory = join(scratchDirectory(), "backup");
  await fleet.admin.backup(directory);
  await fleet.admin.restore(directory, { keyspaces: ["store"], as: "copy" });
  const message = expect.stringMatching(/omits 1 of its keys, such as "long".* 1000 elements/);
  expect(warnings).toMatchObject(["store", "copy"].map((it) => ({ keyspace: it, message })));

  const copy = await openStore({ kv, name: "copy" });
  expect(await copy.index("tag").status()).toMatchObject({ fields: TAG, invalidKeys: ["long"] });
  await copy.set("long", { tags: [2] });
  expect(await copy.index("tag").status()).toMatchObject({ invalid: 0 });
  expect(await keysIn(copy.index("tag"))).toEqual(["short", "long", "short"]);
});

it("gives each element of a unique index to one key", async () => {
  const { kv } = await openNode(QUICK);
  const store = await openStore({ kv, policy });
  await store.set("ada", { tags: ["a", "b", "a", null] });
  await store.set("bob", { tags: ["c", "b", null] });
  await expect(kv.createIndex("store", "tag", UNIQUE)).rejects.toMatchObject({
    duplicates: [["ada", "bob"]],
  });
  await store.set("bob", { tags: ["c", null] });
  await kv.createIndex("store", "tag", UNIQUE);
  const holders = (...tags: string[]) =>
    Promise.all(tags.map(async (tag) => (await store.index("tag").get(tag))?.key));

  await expect(store.set("bob", { tags: ["c", "d", "b"] })).rejects.toMatchObject(TAKEN);
  await expect(
    store
      .atomic()
      .set("cy", { tags: ["e"] })
      .set("di", { tags: ["f", "e"] })
      .commit(),
  ).rejects.toMatchObject(TAKEN);
  await store
    .atomic()
    .set("ada", { tags: ["c", "a"] })
    .set("bob", { tags: ["b"] })
    .commit();
  expect(await holders("a", "b", "c", "d", "e")).toEqual([
    "ada",
    "bob",
    "ada",
    undefined,
    undefined,
  ]);
  await store.set("ada", { tags: ["a"] });
  await store.set("cy", { tags: ["c"] });

  // Each writer competes with both of its neighbours.
  const tagsOf = (key: number) => [`t${key}`, `t${(key + 1) % 12}`];
  const writes = range(0, 12).map((key) => store.set(key, { tags: tagsOf(key) }));
  const outcomes = await Promise.allSettled(writes);
  for (const [key, outcome] of outcomes.entries()) {
    const found = await holders(...tagsOf(key));
    if (outcome.status === "fulfilled") expect(found).toEqual([key, key]);
    else expect([outcome.reason, found.includes(key)]).toMatchObject([TAKEN, false]);
  }
  expect(outcomes.filter(({ status }) => status === "fulfilled").length).toBeGreaterThanOrEqual(4);
});

it("moves thousands of unique elements in transactions, and back in a restore", async () => {
  const { kv, fleet } = await openNode(QUICK);
  const store = await openStore({ kv, policy, indexes: { tag: UNIQUE, again: UNIQUE } });
  const tagsOf = (nth: number) => ({ tags: range(1_000 * nth, 1_000 * (nth + 1)) });
  await store.setMany(range(0, 3).map((key) => [key, tagsOf(key)]));
  const directory = join(scratchDirectory(), "backup");
  await fleet.admin.backup(directory);
  await store.atomic().set(0, tagsOf(1)).set(1, tagsOf(2)).set(2, tagsOf(0)).commit();
  // The taken term is the last of more than one probe can carry.
  await expect(
    store
      .atomic()
      .set(4, tagsOf(4))
      .set(5, tagsOf(5))
      .set(6, { tags: [0] })
      .commit(),
  ).rejects.toMatchObject(TAKEN);
  expect((await store.index("tag").get(999))?.key).toBe(2);

  await fleet.admin.restore(directory, { keyspaces: ["store"], overwrite: true });
  expect((await store.index("tag").get(999))?.key).toBe(0);
  expect(await store.index("tag").count()).toBe(3_000);
});
