/** A burst of large calls moves its data once, and oversized input is not read to its end. */
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { connect, openStore, type RaftKVClient, type Store } from "../../../ts/index.ts";
import { openCache, openChannels, openPresence, openQueue } from "../../../ts/parts/index.ts";
import { createTestCluster, type TestCluster } from "../../../ts/tools/testing/index.ts";
import { gatewayCoreOf } from "../node/support/internals.ts";
import { Account } from "../transactions/bank.ts";
import type { Kv } from "./harness.ts";
import { bytesMoved, observeEngines } from "./work.ts";

const PATIENT = { timeout: 120_000 };

let cluster: TestCluster;
let client: RaftKVClient;

const times = <T>(count: number, call: (at: number) => T): T[] =>
  Array.from({ length: count }, (_, at) => call(at));

async function openAll(kv: Kv) {
  return {
    keyspace: await kv.openKeyspace("bank", Account),
    store: await openStore({ kv, name: "store" }),
    queue: await openQueue("queue", { kv }),
    channels: await openChannels("channels", { kv }),
    cache: await openCache("cache", { kv, lifetime: 60_000, maxBytes: 1e9 }),
    presence: await openPresence("presence", { kv }),
  };
}

type Parts = Awaited<ReturnType<typeof openAll>>;
const parts = {} as Record<"member" | "client", Parts>;

beforeAll(async () => {
  observeEngines();
  cluster = await createTestCluster({
    nodes: 1,
    // A split would make calls send their data again.
    options: { statsCollectionInterval: 3_600_000 },
  });
  client = await connect({ seeds: cluster.nodes.map(({ address }) => address), logger: null });
  parts.member = await openAll(cluster.nodes[0]!.kv);
  parts.client = await openAll(client.kv);
});

afterAll(async () => {
  await client?.close();
  await cluster?.close();
});

describe("a client's burst of 30 MB", () => {
  const CALLS = 50;
  const PART = new Uint8Array(60_000);
  const WHOLE = new Uint8Array(10 * PART.length);
  const entriesOf = (at: number) => times(10, (part) => [["part", at, part], PART] as const);
  const keysOf = (at: number) => entriesOf(at).map(([key]) => key);
  const setAll = (store: Store, at: number) =>
    entriesOf(at).reduce((steps, [key, part]) => steps.set(key, part) as never, store.atomic());

  /** Each call, and how often it has to move its data. The reads use the data of the writes. */
  const calls: Record<string, [(parts: Parts, at: number) => Promise<unknown>, number]> = {
    atomic: [({ store }, at) => setAll(store, at).commit(PATIENT), 1],
    "atomic on one key": [({ store }) => store.atomic().set("hot", WHOLE).commit(PATIENT), 1],
    // The value goes to the leader, returns as a draft, and is committed.
    transaction: [({ store }, at) => store.transaction((tx) => tx.set(at, WHOLE), PATIENT), 3],
    "set as puts": [
      ({ store }, at) => Promise.all(keysOf(at).map((key) => store.set(key, PART, PATIENT))),
      1,
    ],
    "set as commands": [({ store }, at) => store.set(at, WHOLE, PATIENT), 1],
    setMany: [({ store }, at) => store.setMany(entriesOf(at), PATIENT), 1],
    getMany: [({ store }, at) => store.getMany(keysOf(at), PATIENT), 1],
    get: [({ store }, at) => store.get(at, PATIENT), 1],
    "atomic that reads": [({ store }, at) => store.atomic().get(at).commit(PATIENT), 1],
    // A full head rejects the job, which is sent again, and then read and written by an eviction.
    "queue.add": [({ queue }) => queue.add("x".repeat(WHOLE.length)), 4],
    // Both handles watch the old and the new batch, which the member also reads for the client.
    publish: [({ channels }) => channels.publish("news", WHOLE), 7],
  };

  test.each(Object.entries(calls))("%s", async (_name, [call, moves]) => {
    const before = bytesMoved();
    await Promise.all(times(CALLS, (at) => call(parts.client, at)));
    const moved = (bytesMoved() - before) / (CALLS * WHOLE.length);
    expect(moved).toBeGreaterThan(0.5);
    expect(moved).toBeLessThanOrEqual(1.5 * moves);
  });
});

test("a client's burst of small transactions asks for each leader once", async () => {
  const fresh = await connect({ seeds: [cluster.nodes[0]!.address], logger: null });
  onTestFinished(() => fresh.close());
  const store = await openStore({ kv: fresh.kv, name: "small", policy: { maxShards: 1 } });
  const { reads, transactionRouter } = gatewayCoreOf(fresh as never);
  const [searches, sent] = [vi.spyOn(reads, "leader"), vi.spyOn(transactionRouter, "send")];
  await Promise.all(times(12_000, (at) => store.atomic().set(at, at).commit(PATIENT)));
  expect(searches.mock.calls.length).toBeLessThan(100);
  expect(sent.mock.calls.length).toBeLessThan(3 * 12_000);
});

describe.each(["member", "client"] as const)("2 GB of input on a %s", (origin) => {
  const TEXT = "x".repeat(100_000);
  let reads = 0;
  const items = () =>
    times(20_000, () => ({
      get text() {
        reads++;
        return TEXT;
      },
    }));
  type Items = ReturnType<typeof items>;
  const enqueueAll = ({ store, queue }: Parts, all: Items) =>
    all.reduce((steps, item) => steps.enqueue(queue, item) as never, store.atomic()).commit();

  const calls: Record<string, [(parts: Parts, all: Items) => Promise<unknown>, string]> = {
    set: [({ store }, all) => store.set("key", all), "INVALID_ARGUMENT"],
    "set behind an atomic operation": [
      ({ store }, all) => Promise.all([store.atomic().get("key").commit(), store.set("key", all)]),
      "INVALID_ARGUMENT",
    ],
    "set with a part that cannot be stored": [
      ({ store }, all) => store.set("key", [() => undefined, all]),
      "DATA_CLONE",
    ],
    commandOnAllKeys: [
      ({ keyspace }, all) => keyspace.commandOnAllKeys(all as never),
      "INVALID_ARGUMENT",
    ],
    query: [({ keyspace }, all) => keyspace.query("key", all as never), "INVALID_ARGUMENT"],
    queryMany: [
      ({ keyspace }, all) => keyspace.queryMany(times(50, String), all as never),
      "INVALID_ARGUMENT",
    ],
    waitFor: [
      ({ keyspace }, all) => keyspace.waitFor("key", all as never, () => true),
      "INVALID_ARGUMENT",
    ],
    list: [({ keyspace }, all) => keyspace.list({ query: all as never }), "INVALID_ARGUMENT"],
    "cache.set": [({ cache }, all) => cache.set("key", all), "INVALID_ARGUMENT"],
    publish: [({ channels }, all) => channels.publish("news", all), "INVALID_OPTION"],
    "presence.join": [
      ({ presence }, all) => presence.join("room", "ada", { all }),
      "INVALID_OPTION",
    ],
    add: [({ queue }, all) => queue.add(all), "INVALID_OPTION"],
    addMany: [({ queue }, all) => queue.addMany(all.map((data) => ({ data }))), "INVALID_OPTION"],
    "atomic with one value": [
      ({ store }, all) => store.atomic().set("key", all).commit(),
      "TRANSACTION_TOO_LARGE",
    ],
    "atomic with many steps": [
      ({ store }, all) =>
        all.reduce((steps, it) => steps.set("key", it) as never, store.atomic()).commit(),
      "TRANSACTION_TOO_LARGE",
    ],
    "atomic with enqueue": [enqueueAll, "TRANSACTION_TOO_LARGE"],
    "transaction that ignores its errors": [
      ({ store }, all) =>
        store.transaction((tx) => Promise.allSettled(all.map((it) => tx.set("key", it)))),
      "TRANSACTION_TOO_LARGE",
    ],
    "transaction with defer": [
      ({ store }, all) => store.transaction((tx) => all.map((it) => tx.defer.set("key", it))),
      "TRANSACTION_TOO_LARGE",
    ],
  };

  test.each(Object.entries(calls))("%s", async (_name, [call, code]) => {
    reads = 0;
    await expect(call(parts[origin], items())).rejects.toMatchObject({ code });
    expect(reads).toBeLessThan(2_000);
    expect(await parts[origin].store.get("key")).toBeUndefined();
  });
});
