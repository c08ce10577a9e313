/** keyv's conformance suite, and cases that it does not cover. */
import keyvTestSuite, { keyvIteratorTests } from "@keyv/test-suite";
import { createCache } from "cache-manager";
import Keyv, { type KeyvStoreAdapter } from "keyv";
import Keyv6 from "keyv-6";
import * as vitest from "vitest";
import { KeyvStore, openKeyvStore } from "../../../ts/adapters/keyv.ts";
import { createTestCluster } from "../../../ts/tools/testing/index.ts";
import { expectCode } from "../node/support/errors.ts";

const { expect, it } = vitest;

const cluster = await createTestCluster({ nodes: 1 });
const [{ kv }] = cluster.nodes as [(typeof cluster.nodes)[0]];
// keyv writes its namespace into the store, so each instance needs its own.
const { values } = (await openKeyvStore("cache", { kv })) as unknown as {
  values: ConstructorParameters<typeof KeyvStore>[0];
};
const store = () => new KeyvStore(values) satisfies KeyvStoreAdapter;

vitest.afterAll(() => cluster.close());

keyvTestSuite(vitest, Keyv, store);
// One of these tests gives a store to two namespaces, which is refused. They share the keyspace.
class KeyvWithOwnStore extends Keyv {
  constructor(options: object) {
    super({ ...options, store: store() });
  }
}
keyvIteratorTests(vitest, KeyvWithOwnStore as typeof Keyv, store);

it("supports multi-key operations and preserves their order", async () => {
  const keyv = new Keyv({ store: store(), namespace: "many" });
  const entries = Array.from({ length: 250 }, (_, at) => ({ key: `${at}`, value: at }));
  expect(new Set(await keyv.setMany(entries))).toEqual(new Set([true]));
  expect(await keyv.getMany(["7", "none", "3"])).toEqual([7, undefined, 3]);
  expect(await keyv.hasMany(["7", "none", "3"])).toEqual([true, false, true]);
  expect(await keyv.deleteMany(["7", "3"])).toBe(true);
  expect(await keyv.hasMany(["7", "4"])).toEqual([false, true]);

  const other = new Keyv({ store: store(), namespace: "many more" });
  await other.set("4", "stays");
  let count = 0;
  for await (const [, value] of keyv.iterator?.("") ?? []) count += value === "stays" ? 1000 : 1;
  expect(count).toBe(248);
  await keyv.clear();
  expect(await keyv.get("4")).toBeUndefined();
  expect(await other.get("4")).toBe("stays");
  const all = new Keyv({ store: store(), namespace: "" });
  await all.set("4", 4);
  await all.clear();
  expect(await Promise.all([all.get("4"), other.get("4")])).toEqual([undefined, undefined]);
});

it("reads long key lists in batches to stay within the node's query limit", async () => {
  const direct = store();
  const keys = Array.from({ length: 2_500 }, (_, at) => `long:${at}`);
  await direct.set("long:2499", "last");
  let [inFlight, peak] = [0, 0];
  for (const name of ["get", "left"] as const) {
    const original = values[name].bind(values);
    const spy = vitest.vi.spyOn(values, name).mockImplementation((key) => {
      peak = Math.max(peak, ++inFlight);
      return original(key).finally(() => inFlight--);
    });
    vitest.onTestFinished(() => spy.mockRestore());
  }
  expect((await direct.getMany(keys)).indexOf("last")).toBe(2_499);
  expect((await direct.hasMany(keys)).indexOf(true)).toBe(2_499);
  expect(peak).toBeLessThanOrEqual(1_000);
});

it("expires values by the cluster's clock and rejects invalid TTLs", async () => {
  const direct = store();
  await direct.set("short", "value", 60_000);
  await direct.set("long", "value");
  cluster.advanceTime(60_000);
  expect(await direct.hasMany(["short", "long"])).toEqual([false, true]);
  await expectCode(() => direct.set("short", "value", Number.NaN), "INVALID_OPTION");
  await expectCode(() => direct.set("short", "value", "1h" as never), "INVALID_OPTION");
  await expectCode(() => openKeyvStore("cache", { kv, ttl: 1 } as object), "INVALID_OPTION");
});

it("supports keyv 6", async () => {
  const keyv = new Keyv6({ store: store(), namespace: "sixth" });
  const other = new Keyv6({ store: store(), namespace: "sixth too" });
  await keyv.set("short", { price: 1 }, 60_000);
  await keyv.setMany([
    { key: "1", value: "one" },
    { key: "2", value: "two" },
  ]);
  await other.set("1", "stays");
  expect(await keyv.getMany(["1", "none", "short"])).toEqual(["one", undefined, { price: 1 }]);
  const keys: unknown[] = [];
  for await (const [key] of keyv.iterator()) keys.push(key);
  expect(keys.sort()).toEqual(["1", "2", "short"]);
  cluster.advanceTime(60_000);
  expect(await keyv.hasMany(["short", "2"])).toEqual([false, true]);
  expect(await keyv.deleteMany(["2", "none"])).toEqual([true, false]);
  await keyv.clear();
  expect(await Promise.all([keyv.get("1"), other.get("1")])).toEqual([undefined, "stays"]);
});

it("supports cache-manager", async () => {
  const cache = createCache({ stores: [new Keyv6({ store: store(), namespace: "managed" })] });
  let computed = 0;
  const price = () => cache.wrap("lamps", async () => ++computed * 10, { ttl: 60_000 });
  expect([await price(), await price()]).toEqual([10, 10]);
  expect(await cache.ttl("lamps")).toBeGreaterThan(Date.now());
  cluster.advanceTime(60_000);
  expect(await price()).toBe(20);
  await cache.mset([{ key: "chairs", value: 5 }]);
  expect(await cache.mget(["lamps", "chairs", "none"])).toEqual([20, 5, undefined]);
  await cache.clear();
  expect(await cache.get("lamps")).toBeUndefined();
});

it.each([
  [Number.POSITIVE_INFINITY, "new"],
  [Number.MAX_SAFE_INTEGER, "new"],
  [-1, undefined],
])("replaces the old value when the ttl is %d", async (ttl, found) => {
  const keyv = new Keyv({ store: store(), namespace: "far" });
  await keyv.set("lamp", "old");
  await keyv.set("lamp", "new", ttl);
  expect(await keyv.get("lamp")).toBe(found);
});

it("clears unprefixed keys when the namespace is empty", async () => {
  const own = await openKeyvStore("plain", { kv });
  const keyv = new Keyv({ store: own, useKeyPrefix: false, namespace: "" });
  await keyv.set("lamp", "red");
  await keyv.clear();
  expect(await keyv.get("lamp")).toBeUndefined();
});

it("iterates over numeric keys of keyv 6", async () => {
  const keyv = new Keyv6({ store: await openKeyvStore("numbers", { kv }) });
  await keyv.set(5 as never, "five");
  expect((await keyv.iterator().next()).value).toEqual([5, "five"]);
});

it("refuses a second namespace on one store, so that clear cannot delete its keys", async () => {
  const shared = await openKeyvStore("shared", { kv });
  const cache = new Keyv({ store: shared });
  cache.namespace = "cache";
  const twin = new Keyv({ store: shared, namespace: "cache" });
  for (const namespace of ["carts", ""])
    expect(() => new Keyv({ store: shared, namespace })).toThrow("once for each Keyv");
  const carts = new Keyv({ store: await openKeyvStore("shared", { kv }), namespace: "carts" });
  await Promise.all([cache.set("page", "html"), carts.set("ada", "lamp")]);
  await cache.clear();
  expect(await Promise.all([twin.get("page"), carts.get("ada")])).toEqual([undefined, "lamp"]);
});

it("keeps the namespaces of keyv 6 apart on one store", async () => {
  const shared = await openKeyvStore("shared-6", { kv });
  const cache = new Keyv6({ store: shared, namespace: "cache" });
  const carts = new Keyv6({ store: shared, namespace: "carts" });
  await Promise.all([cache.set("ada", "html"), carts.set("ada", "lamp")]);
  await cache.clear();
  expect(await Promise.all([cache.get("ada"), carts.get("ada")])).toEqual([undefined, "lamp"]);
});
