/** The plain store's operations, validation and closing. */
import { expect, it, onTestFinished } from "vitest";
import { type Key, openStore, type Store, type StoreOptions } from "../../../ts/index.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";

const HOUR = 3_600_000;

async function open(options: StoreOptions = {}): Promise<Store> {
  const store = await openStore({ dataDir: ":memory:", logger: null, ...options });
  onTestFinished(() => store.close());
  return store;
}

async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const all: T[] = [];
  for await (const item of items) all.push(item);
  return all;
}

it("sets, lists and deletes keys of every type, including falsy values", async () => {
  const store = await open();
  const keys: Key[] = [1, "1", ["1"], 1n, true, Uint8Array.of(1)];
  const values = [0, "", null, false, new Map([[1, new Date(5)]]), { name: "Ada" }];
  await Promise.all(keys.map((key, at) => store.set(key, values[at])));
  expect(await store.getMany([...keys, "missing"])).toEqual([...values, undefined]);
  expect(new Set(await collect(store.keys()))).toEqual(new Set(keys));
  for (const key of keys) {
    expect(await store.setIfAbsent(key, "other")).toBe(false);
    expect([await store.delete(key), await store.delete(key)]).toEqual([true, false]);
  }
  expect(await collect(store.keys())).toEqual([]);
});

it("copies values, and reads long lists in order", async () => {
  const store = await open();
  const value = [1];
  const written = store.set("list", value);
  value.push(2);
  await written;
  (await store.get<number[]>("list"))!.push(3);
  expect(await store.get("list")).toEqual([1]);
  const keys = Array.from({ length: 700 }, (_, at) => at);
  await Promise.all(keys.map((key) => store.set(key, key)));
  expect(await store.getMany(keys)).toEqual(keys);
});

it("sets, keeps or clears the TTL depending on the operation", async () => {
  const store = await open();
  const steps: [() => Promise<unknown>, hours: number | undefined][] = [
    [() => store.expire("k", HOUR), undefined],
    [() => store.increment("k", 1, { ttl: HOUR }), 1],
    [() => store.increment("k", 1, { ttl: 9 * HOUR }), 1],
    [() => store.setIfAbsent("k", 0, { ttl: 9 * HOUR }), 1],
    [() => store.compareAndSet("k", 0, 3, { ttl: 9 * HOUR }), 1],
    [() => store.compareAndSet("k", 2, 3), 1],
    [() => store.compareAndSet("k", 3, 3, { ttl: 2 * HOUR }), 2],
    [() => store.set("k", 3), Infinity],
    [() => store.set("k", {}, { ttl: 3 * HOUR }), 3],
    [() => store.expire("k", 4 * HOUR), 4],
    [() => store.expire("k", Infinity), Infinity],
    [() => store.delete("k"), undefined],
    [() => store.setIfAbsent("k", 0, { ttl: 5 * HOUR }), 5],
  ];
  for (const [step, hours] of steps) {
    await step();
    const ttl = await store.ttl("k");
    expect(ttl && Math.round(ttl / HOUR), String(step)).toBe(hours);
  }
  expect(await store.expire("k", 1)).toBe(true);
  await expect.poll(() => store.get("k")).toBeUndefined();
  expect(await store.expire("k", HOUR)).toBe(false);
});

it("matches any value that get returned, also after a restart", async () => {
  const dataDir = scratchDirectory();
  const cyclic: unknown[] = [];
  cyclic.push(cyclic);
  const large = new Map(Array.from({ length: 20_000 }, (_, at) => [`key ${at}`, { at }]));
  const values = [NaN, null, cyclic, large, { large }, Buffer.of(1), [new Date(NaN)], Error("x")];
  let store = await open({ dataDir });
  for (const [key, value] of values.entries()) {
    expect(await store.compareAndSet(key, undefined, value)).toBe(true);
    expect(await store.compareAndSet(key, undefined, 1)).toBe(false);
    expect(await store.compareAndSet(key, {}, 1)).toBe(false);
    expect(await store.compareAndSet(key, await store.get(key), value), `${key}`).toBe(true);
    await store.expire(key, HOUR);
  }
  await store.close();
  store = await open({ dataDir });
  for (const key of values.keys()) {
    expect(await store.ttl(key)).toBeLessThanOrEqual(HOUR);
    expect(await store.compareAndSet(key, await store.get(key), undefined), `${key}`).toBe(true);
    expect(await store.get(key)).toBeUndefined();
  }
  await store.set("k", { a: 1, b: 2 });
  expect(await store.compareAndSet("k", { a: 1, b: "2" }, 1)).toBe(false);
  expect(await store.compareAndSet("k", { b: 2, a: 1 }, 1)).toBe(true);
});

it("increments exactly or not at all", async () => {
  const store = await open();
  expect(await store.increment("n", 5, { id: "once" })).toBe(5);
  expect(await store.increment("n", 5, { id: "once" })).toBe(5);
  expect(await store.increment("n", -5)).toBe(0);
  await store.increment("big", 2n ** 64n);
  expect(await store.increment("big", 1n)).toBe(2n ** 64n + 1n);
  for (const value of ["1", null, 1n, Number.MAX_SAFE_INTEGER]) {
    await store.set("k", value);
    await expect(store.increment("k")).rejects.toMatchObject({ code: "COMMAND_FAILED" });
    expect(await store.get("k")).toBe(value);
  }
});

it("rejects invalid arguments without changing anything", async () => {
  const store = await open();
  await store.set("k", 1);
  const cyclic: Key[] = [];
  cyclic.push(cyclic);
  const calls = {
    INVALID_OPTION: [
      ...[0, -1, NaN, "5", null].map((ttl) => () => store.set("k", 2, { ttl } as never)),
      () => store.set("k", undefined),
      () => store.set("k", 2, 60 as never),
      () => store.set("k", 2, { expireIn: 60 } as never),
      () => store.increment("k", { ttl: 1 } as never),
      () => store.expire("k", undefined as never),
      () => store.delete("k", "other" as never),
      () => store.getMany("k" as never),
      () => Reflect.apply(store.compareAndSet, store, ["k", 1]),
      () => collect(Reflect.apply(store.keys, store, ["prefix"])),
      async () => store.watch(["k"] as never),
    ],
    INVALID_KEY: [
      ...[{}, undefined, cyclic, `${"é".repeat(1024)}x`].map(
        (key) => () => store.set(key as Key, 2),
      ),
      () => store.getMany(new Array(1)),
    ],
    DATA_CLONE: [() => store.set("k", () => 2)],
    ABORTED: [() => store.set("k", 2, { signal: AbortSignal.abort() })],
  };
  for (const [code, list] of Object.entries(calls)) {
    for (const call of list) await expect(call(), String(call)).rejects.toMatchObject({ code });
  }
  expect([await store.get("k"), await store.ttl("k")]).toEqual([1, Infinity]);
  await store.set("x".repeat(2048), 1);
});

it("stores plain values, and validates commands from operators", async () => {
  const { kv, fleet } = await openNode();
  await (await openStore({ kv })).set(["users", 1], { name: "Ada" });
  for (const command of [
    null,
    "delete",
    { type: "set" },
    { type: "set", value: 1, ifVersion: 3 },
    { type: "set", value: 1, ttl: -1 },
    { type: "delete", ttl: HOUR },
    { type: "compareAndSet", expected: { name: "Ada" } },
  ]) {
    const sent = fleet.admin.command("store", ["users", 1], command);
    await expect(sent).rejects.toMatchObject({ code: "COMMAND_FAILED" });
  }
  expect((await fleet.admin.get("store", ["users", 1])).value).toEqual({ name: "Ada" });
});

it("rejects invalid options and releases the directory if opening fails", async () => {
  const { kv } = await openNode();
  const dataDir = scratchDirectory();
  for (const options of [dataDir, null, { path: dataDir }, { kv, dataDir }, { kv: {} }]) {
    await expect(openStore(options as never)).rejects.toMatchObject({ code: "INVALID_OPTION" });
  }
  await expect(openStore({ kv: undefined } as never)).rejects.toMatchObject({ code: "NOT_ACTIVE" });
  const misnamed = open({ dataDir, name: "a b" });
  await expect(misnamed).rejects.toMatchObject({ code: "INVALID_KEYSPACE_NAME" });
  await open({ dataDir });
  await expect(open({ dataDir })).rejects.toMatchObject({ code: "DATA_DIR_LOCKED" });
});

it("finishes writes and ends watches on close, then rejects calls", async () => {
  const dataDir = scratchDirectory();
  const store = await open({ dataDir });
  const watched = collect(store.watch({ keys: ["idle"] }));
  const writes = [store.set("k", 1), store.increment("k"), store.compareAndSet("k", 2, 3)];
  await Promise.all([store.close(), store[Symbol.asyncDispose](), ...writes]);
  expect(await watched).toEqual([]);
  const late = [store.get("k"), store.set("k", 0), collect(store.keys()), collect(store.watch())];
  await Promise.all(late.map((call) => expect(call).rejects.toMatchObject({ code: "CLOSED" })));
  expect(await (await open({ dataDir })).get("k")).toBe(3);
});

it("leaves a shared node open, where a watch can resume", async () => {
  const { kv } = await openNode();
  const [first, second] = [await openStore({ kv }), await openStore({ kv })];
  await first.set("k", 1);
  expect(await (await openStore({ kv, name: "other" })).get("k")).toBeUndefined();
  const watch = first.watch({ present: true });
  for await (const _ of watch) await first.close();
  await second.delete("k");
  const changes = second.watch({ from: watch.token })[Symbol.asyncIterator]();
  const { key, before, after } = (await changes.next()).value;
  expect([key, before, after]).toEqual(["k", 1, undefined]);
  const waiting = changes.next();
  await second.close();
  expect((await waiting).done).toBe(true);
});
