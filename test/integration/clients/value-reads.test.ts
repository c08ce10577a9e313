/** The store's `get` is answered by the leader's engine, and falls back to its JavaScript. */
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from "vitest";
import { type Key, openStore, type Store } from "../../../ts/index.ts";
import { storeModule } from "../../../ts/parts/store/module.ts";
import { createTestCluster, type TestCluster } from "../../../ts/tools/testing/index.ts";
import { rolesOf } from "../node/support/local-reads.ts";
import { eventually } from "../node/support/waiting.ts";
import { newClient } from "./members.ts";

const HOUR_MS = 3_600_000;

let cluster: TestCluster;
beforeAll(async () => {
  cluster = await createTestCluster({ options: { balancingInterval: HOUR_MS } });
});
afterAll(() => cluster.close());

/** Opens a store on all members and on a client. `queries` spies on the leader's JavaScript. */
async function openEverywhere(name: string, localReads = true) {
  const members: Store[] = [];
  for (const { kv } of cluster.nodes) members.push(await openStore({ kv, name, localReads }));
  const { kv } = await newClient(cluster.nodes.map(({ address }) => address));
  const store = await openStore({ kv, name });
  const queries = vi.spyOn(storeModule, "query");
  onTestFinished(() => queries.mockRestore());
  /** Reads an existing key until no query function runs for it. */
  const getFromEngine = async (key: Key) => {
    const { value } = await eventually("an answer from the engine", async () => {
      queries.mockClear();
      const read = { value: await store.get(key) };
      return queries.mock.calls.length === 0 && read;
    });
    return value;
  };
  return { members, store, queries, getFromEngine };
}

it("the engine returns values of every type, and reports missing keys", async () => {
  const { store, getFromEngine } = await openEverywhere("types");
  const values = [
    null,
    0,
    "",
    "é",
    2n ** 70n,
    new Date(5),
    Buffer.from("b"),
    { a: [new Set([1])] },
  ];
  await Promise.all(values.map((value, at) => store.set(["key", at], value)));
  for (const [at, value] of values.entries())
    expect(await getFromEngine(["key", at])).toStrictEqual(value);
  const keys = Array.from({ length: 600 }, (_, at) => ["key", at % (values.length + 1)]);
  expect(await Promise.all(keys.map((key) => store.get(key)))).toStrictEqual(
    keys.map(([, at]) => values[at as number]),
  );
});

it("large and chunked values take the regular path, with the key as it was passed", async () => {
  const { store, getFromEngine } = await openEverywhere("large");
  const map = new Map(Array.from({ length: 5_000 }, (_, at) => [at, `value ${at}`]));
  await store.set("small", 1);
  for (const value of ["x".repeat(300_000), map]) {
    await store.set(["large"], value);
    await getFromEngine("small");
    const key = ["large"];
    const reads = [store.get(key), store.get("small")];
    key[0] = "changed";
    expect(await Promise.all(reads)).toEqual([value, 1]);
  }
});

it("an expired value is not returned before its deletion is committed", async () => {
  const { store, getFromEngine } = await openEverywhere("expiring");
  await store.set("key", 1, { ttl: HOUR_MS });
  expect(await getFromEngine("key")).toBe(1);
  cluster.advanceTime(HOUR_MS + 1);
  expect(await store.get("key")).toBeUndefined();
});

it("a shard does not answer for keys that it has handed off", async () => {
  const { members, store, getFromEngine } = await openEverywhere("moving");
  const keys = Array.from({ length: 40 }, (_, at) => at);
  await Promise.all(keys.map((key) => store.set(key, "before")));
  await getFromEngine(0);
  let isMoving = true;
  const moved = cluster.split("moving").finally(() => {
    isMoving = false;
  });
  for (let round = 0; isMoving; round++) {
    await Promise.all(keys.map((key) => members[0]!.set(key, round)));
    expect(await store.getMany(keys)).toEqual(keys.map(() => round));
  }
  await moved;
});

it("a deposed leader that a client can still reach does not answer", async () => {
  const { members, store, getFromEngine } = await openEverywhere("deposed");
  const { leader, follower, other } = await rolesOf(cluster, "deposed");
  await store.set("key", "old");
  await getFromEngine("key");
  cluster.partition([leader], [follower, other]);
  onTestFinished(() => cluster.heal());
  await members[follower.index]!.set("key", "new", { retry: 30 });
  expect(await store.get("key", { retry: 30 })).toBe("new");
});

it("without local reads, the leader's JavaScript answers", async () => {
  const { store, queries } = await openEverywhere("off", false);
  await store.set("key", 1);
  for (let reads = 0; reads < 20; reads++) expect(await store.get("key")).toBe(1);
  expect(queries.mock.calls.length).toBeGreaterThanOrEqual(20);
});
