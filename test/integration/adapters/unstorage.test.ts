/** The unstorage driver contract, across several processes. */
import { createStorage, prefixStorage, restoreSnapshot, type Storage, snapshot } from "unstorage";
import { afterAll, afterEach, expect, it } from "vitest";
import { openUnstorageDriver, type UnstorageDriver } from "../../../ts/adapters/unstorage.ts";
import { createTestCluster } from "../../../ts/tools/testing/index.ts";
import { expectCode } from "../node/support/errors.ts";

const cluster = await createTestCluster({ nodes: 2 });
const opened = cluster.nodes.map(({ kv }) => openUnstorageDriver("items", { kv }));
const drivers = (await Promise.all(opened)) as [UnstorageDriver, UnstorageDriver];
const [storage, other] = drivers.map((driver) => createStorage({ driver })) as [Storage, Storage];

afterEach(() => storage.clear());
afterAll(() => cluster.close());

it("is empty initially and after clear", async () => {
  expect(await storage.hasItem("s1:a")).toBe(false);
  expect(await storage.getItem("s1:a")).toBeNull();
  expect(await storage.getMeta("s1:a")).toEqual({});
  expect(await storage.getKeys()).toEqual([]);
  await restoreSnapshot(storage, { "s1:a": "works", "s2:a": { b: 1 } });
  expect(await snapshot(other, "")).toEqual({ "s1:a": "works", "s2:a": { b: 1 } });
  // unstorage itself clears whole drivers only.
  await drivers[0].clear("s1:");
  expect(await other.getKeys()).toEqual(["s2:a"]);
  await storage.clear();
  await storage.clear();
  expect(await other.getKeys()).toEqual([]);
});

it("takes a base as whole segments, like the Redis driver", async () => {
  await restoreSnapshot(storage, { "lamps:red": 1, "lampshades:red": 2 });
  expect(await drivers[0].getKeys("lamps")).toEqual(["lamps:red"]);
  await drivers[0].clear("lamps");
  expect(await other.getKeys()).toEqual(["lampshades:red"]);
});

it("normalizes key notations", async () => {
  await storage.setItem("s1:a", "one");
  await storage.setItem("s3:a?q=1", "three");
  await storage.setItem("/data/true.json", true);
  expect(await other.hasItem("s1:a")).toBe(true);
  expect(await other.getItem("s3:a?q=2")).toBe("three");
  expect(await other.getItem("data:true.json")).toBe(true);
  expect((await other.getKeys()).sort()).toEqual(["data:true.json", "s1:a", "s3:a"]);
  expect(await other.getKeys("s1")).toEqual(["s1:a"]);
  expect(await prefixStorage(other, "s1").getKeys()).toEqual(["a"]);
  await other.removeItem("s1:a");
  expect(await storage.hasItem("s1:a")).toBe(false);
  expect(await storage.getItem("s1:a")).toBeNull();
});

it("lists keys up to maxDepth", async () => {
  const keys = ["a", "b:c:d", "b:c:e", "b:f", "b:g"];
  for (const key of keys) await storage.setItem(key, 1);
  const found = async (maxDepth: number) => (await storage.getKeys("", { maxDepth })).sort();
  expect(await found(0)).toEqual(["a"]);
  expect(await found(1)).toEqual(["a", "b:f", "b:g"]);
  expect(await found(2)).toEqual(keys);
});

it("round-trips all serializable values and raw bytes", async () => {
  const values = [0, false, "", "text", { json: "works" }, [1, null], null];
  for (const [at, value] of values.entries()) {
    await storage.setItem(`${at}`, value);
    expect(await other.getItem(`${at}`)).toEqual(value);
  }
  await storage.setItem("json", { toJSON: () => ({ made: "by toJSON" }) });
  expect(await other.getItem("json")).toEqual({ made: "by toJSON" });
  await expect(storage.setItem("bad", new (class Test {})())).rejects.toThrow("Cannot stringify");
  const bytes = new Uint8Array([1, 2, 255]);
  await storage.setItemRaw("raw", bytes);
  expect(await other.getItemRaw("raw")).toEqual(bytes);
});

it("supports batch reads and writes", async () => {
  await storage.setItems<string | number>([
    { key: "t:1", value: "one" },
    { key: "t:2", value: 2 },
  ]);
  expect(await other.getItems(["t:2", { key: "t:1?q" }, "t:3"])).toEqual([
    { key: "t:2", value: 2 },
    { key: "t:1", value: "one" },
    { key: "t:3", value: null },
  ]);
});

it("expires items after their ttl in seconds", async () => {
  const [{ kv }] = cluster.nodes as [(typeof cluster.nodes)[0]];
  const brief = createStorage({ driver: await openUnstorageDriver("items", { kv, ttl: 60 }) });
  await brief.setItem("short", 1);
  await brief.setItem("long", 1, { ttl: 120 });
  await brief.setItem("ever", 1, { ttl: 0 });
  await storage.setItemRaw("raw", 1, { ttl: 60 });
  const { ttl } = await storage.getMeta("long");
  expect(ttl).toBeGreaterThan(60);
  // The server of unstorage puts it into a header.
  expect(ttl).toSatisfy(Number.isInteger);
  expect(ttl).toBeLessThanOrEqual(120);
  expect(await storage.getMeta("ever")).toEqual({});
  cluster.advanceTime(60_000);
  expect((await other.getKeys()).sort()).toEqual(["ever", "long"]);
  cluster.advanceTime(60_000);
  expect(await other.getKeys()).toEqual(["ever"]);

  for (const ttl of [-1, Number.NaN, "1h"]) {
    await expectCode(() => storage.setItem("wrong", 1, { ttl }), "INVALID_OPTION");
    const options = { kv, ttl } as object;
    await expectCode(() => openUnstorageDriver("items", options), "INVALID_OPTION");
  }
  await expectCode(() => openUnstorageDriver("items", { kv, tll: 1 } as object), "INVALID_OPTION");
});

it("creates no keyspace if an option is invalid", async () => {
  const { kv } = cluster.nodes[0]!;
  await expectCode(() => openUnstorageDriver("unused", { kv, ttl: -1 }), "INVALID_OPTION");
  await expectCode(() => openUnstorageDriver("unused", null as never), "INVALID_OPTION");
  expect(await kv.listKeyspaces()).not.toContain("unused");
});
