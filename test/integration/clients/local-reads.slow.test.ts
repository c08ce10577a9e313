/** Clients answer linearizable queries from their own memory, under read leases. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from "vitest";
import {
  connect,
  createNode,
  openStore,
  type RaftKVClient,
  type RaftKVNode,
  type Store,
  type ValuePerKey,
} from "../../../ts/index.ts";
import { heapOf } from "../../../ts/node/wiring/shard-context.ts";
import type { TestableEngine } from "../../../ts/replica/addon/engine-types.ts";
import { createTestCluster, type TestCluster } from "../../../ts/tools/testing/index.ts";
import { coreOf, gatewayCoreOf } from "../node/support/internals.ts";
import { rolesOf } from "../node/support/local-reads.ts";
import { followerReadsOf } from "../node/support/metrics.ts";
import { QUICK, scratchDirectory } from "../node/support/nodes.ts";
import { eventually } from "../node/support/waiting.ts";
import { newClient, ONE_SHARD, startMembers } from "./members.ts";

const HOUR_MS = 3_600_000;

let cluster: TestCluster;
beforeAll(async () => {
  cluster = await createTestCluster({ options: { balancingInterval: HOUR_MS } });
});
afterAll(() => cluster.close());

type Caller = RaftKVClient | RaftKVNode;

function newHolder(seeds = cluster.nodes.map(({ address }) => address)): Promise<RaftKVClient> {
  return newClient(seeds, { localReads: true });
}

function localReadsOf(caller: Caller): number {
  return gatewayCoreOf(caller).keyspaces?.metrics.queryTotals().localReads ?? 0;
}

/** Repeats a read until the caller answers it from its cache, and returns that result. */
async function readLocally<T>(caller: Caller, read: () => Promise<T>): Promise<T> {
  const { value } = await eventually("a local read", async () => {
    await Promise.all(Array.from({ length: 100 }, read));
    const before = localReadsOf(caller);
    const result = read();
    // A local read runs at once.
    const isLocal = localReadsOf(caller) > before;
    const value = await result;
    return isLocal && { value };
  });
  return value;
}

/** Repeats a read until it is forwarded for the given reason. */
function readUntil(client: RaftKVClient, keyspace: string, outcome: string, read: () => unknown) {
  return eventually(`a read with the outcome ${outcome}`, async () => {
    await Promise.all(Array.from({ length: 100 }, read));
    return (followerReadsOf(await client.metrics(), keyspace)[outcome] ?? 0) > 0;
  });
}

/** Opens a store on all members, and on a client with local reads. */
async function openEverywhere(name: string, localReads = true) {
  const members: Store[] = [];
  for (const { kv } of cluster.nodes) members.push(await openStore({ kv, name, localReads }));
  const client = await newHolder();
  const store = await openStore({ kv: client.kv, name });
  const getLocally = (key: string | number) => readLocally(client, () => store.get(key));
  return { members, writer: members[0]!, client, store, getLocally };
}

/** A register whose queries return its value, add the time, or modify the value and throw. */
function registerModule(version: string): ValuePerKey<number[], string, number, null, string> {
  return {
    version,
    command: (_value, _size, _key, next) => [null, 1, [next], 1],
    query: (value, _size, _key, query, context) => {
      if (query === "fail") throw new Error(`dropped ${value.pop()}`);
      return [query === "time" ? context.now : `${version}: ${value}`, 1];
    },
  };
}

async function openRegisters(name: string, clientVersion: string) {
  const module = registerModule("v1");
  for (const { kv } of cluster.nodes)
    await kv.openKeyspace(name, module, null, ONE_SHARD, { localReads: true });
  const client = await newHolder();
  const registers = await client.kv.openKeyspace(
    name,
    registerModule(clientVersion),
    null,
    ONE_SHARD,
  );
  await registers.command("key", 1);
  return { client, registers };
}

it("a cached key shows each write at once, from its absence to its deletion", async () => {
  const { writer, store, getLocally } = await openEverywhere("writes");
  expect(await getLocally("key")).toBeUndefined();
  for (const [at, author] of [writer, store, writer].entries()) {
    await author.set("key", { at });
    expect(await store.get("key")).toEqual({ at });
    expect(await getLocally("key")).toEqual({ at });
  }
  ((await getLocally("key")) as { at: number }).at = -1;
  expect(await getLocally("key")).toEqual({ at: 2 });
  await writer.delete("key");
  expect(await store.get("key")).toBeUndefined();
});

it("a client takes no lease unless it asks for local reads", async () => {
  const { member, seeds } = await startMembers(1);
  await (await openStore({ kv: member.kv })).set("key", 1);
  const [plain, holder] = [await newClient(seeds), await newHolder(seeds)];
  const stores = [await openStore({ kv: plain.kv }), await openStore({ kv: holder.kv })];
  const { engine } = coreOf(member);
  // A busy machine can let the lease lapse at any time.
  const granted = await eventually("a running lease", async () => {
    await readLocally(holder, () => Promise.all(stores.map((store) => store.get("key"))));
    return engine.statistics().readLeasesGranted || undefined;
  });
  expect([granted, localReadsOf(plain)]).toEqual([1, 0]);
  await holder.close();
  expect(engine.statistics().readLeasesGranted).toBe(0);
  await expect(connect({ seeds, localReads: "yes" as never })).rejects.toMatchObject({
    code: "INVALID_OPTION",
    message: expect.stringContaining("localReads"),
  });
});

it("calls with a signal fill the cache too", async () => {
  const { client, writer, store } = await openEverywhere("signals");
  await writer.set("key", 1);
  const { signal } = new AbortController();
  const read = () => store.get("key", { signal: AbortSignal.any([signal]) });
  expect(await readLocally(client, read)).toBe(1);
});

it("a transaction's keys change together", async () => {
  const { writer, store, getLocally } = await openEverywhere("transactions");
  const keys = Array.from({ length: 8 }, (_, at) => at);
  await Promise.all(keys.map((key) => writer.set(key, 0)));
  await cluster.split("transactions");
  for (let round = 1; round <= 3; round++) {
    for (const key of keys) await getLocally(key);
    const all = writer.atomic();
    for (const key of keys) all.set(key, round);
    await all.commit();
    expect(await store.getMany(keys)).toEqual(keys.map(() => round));
  }
});

it("keys stay current while their shard splits and merges", async () => {
  const { writer, store, getLocally } = await openEverywhere("moving");
  const keys = Array.from({ length: 12 }, (_, at) => at);
  for (const move of ["split", "merge"] as const) {
    await Promise.all(keys.map((key) => writer.set(key, "before")));
    for (const key of keys) await getLocally(key);
    await cluster[move]("moving");
    await Promise.all(keys.map((key) => writer.set(key, move)));
    expect(await store.getMany(keys)).toEqual(keys.map(() => move));
  }
});

it("a cached value expires", async () => {
  const { store, getLocally } = await openEverywhere("expiring");
  await store.set("key", 1, { ttl: HOUR_MS });
  expect(await getLocally("key")).toBe(1);
  const { engine } = gatewayCoreOf(cluster.nodes[0]!);
  const soon = 150;
  await store.set("key", 2, { ttl: soon });
  const end = engine.timeOfDay() + soon;
  for (let isOver = false; !isOver;) {
    isOver = engine.timeOfDay() > end;
    const value = await store.get("key");
    if (isOver) expect(value).toBeUndefined();
  }
});

it("chunked values are cached, and values over 64 KiB are forwarded", async () => {
  const { client, writer, store, getLocally } = await openEverywhere("large");
  const map = new Map(Array.from({ length: 2_000 }, (_, at) => [at, `the value of entry ${at}`]));
  await writer.set("map", map);
  expect(await getLocally("map")).toEqual(map);
  const text = "x".repeat(100_000);
  await writer.set("text", text);
  const fetches = vi.spyOn(gatewayCoreOf(client).engine, "readRecords");
  const before = localReadsOf(client);
  for (let reads = 0; reads < 20; reads++) expect(await store.get("text")).toBe(text);
  expect(localReadsOf(client)).toBe(before);
  expect(fetches.mock.calls.length).toBeLessThan(10);
});

it("the cache evicts keys beyond its capacity", async () => {
  const { client, writer, store, getLocally } = await openEverywhere("bounded");
  const keys = Array.from({ length: 200 }, (_, at) => at);
  await Promise.all(keys.map((key) => writer.set(key, "x".repeat(2_000))));
  Object.assign(heapOf(gatewayCoreOf(client)), { bytesMax: 50_000, directKeysMax: 10 });
  await getLocally(0);
  await store.getMany(keys);
  const before = localReadsOf(client);
  expect(await store.getMany(keys)).toHaveLength(keys.length);
  expect(localReadsOf(client) - before).toBeLessThan(30);
});

it("a keyspace that is removed and registered again starts empty", async () => {
  const { client, writer, store, getLocally } = await openEverywhere("again");
  await writer.set("key", "old");
  await getLocally("key");
  await cluster.nodes[0]!.kv.deregisterKeyspace("again");
  expect(gatewayCoreOf(client).engine.statistics().readLeasesHeld).toBe(0);
  for (const { kv } of cluster.nodes) await openStore({ kv, name: "again" });
  expect(await store.get("key")).toBeUndefined();
});

it("a client that still reaches a deposed leader does not answer from its cache", async () => {
  const { members, store, getLocally } = await openEverywhere("deposed");
  const { leader, follower, other } = await rolesOf(cluster, "deposed");
  await store.set("key", "old");
  await getLocally("key");
  cluster.partition([leader], [follower, other]);
  onTestFinished(() => cluster.heal());
  await members[follower.index]!.set("key", "new", { retry: 30 });
  expect(await store.get("key", { retry: 30 })).toBe("new");
  expect(await getLocally("key")).toBe("new");
});

it("a lease that begins during a write does not revive a value from the previous lease", async () => {
  // The leader keeps its own lease while it is cut off.
  const { nodes, seeds } = await startMembers(2, { electionTimeout: 10_000 });
  const stores = await Promise.all(nodes.map(({ kv }) => openStore({ kv })));
  const client = await newHolder(seeds);
  const store = await openStore({ kv: client.kv });
  await store.set("key", "old");
  const members = nodes.map(coreOf);
  const { id } = await eventually("a replicated shard", () => {
    const group = members[0]!.group("store_0");
    return group?.members.length === 2 && group;
  });
  await readLocally(client, () => store.get("key"));
  const at = members.findIndex(({ host }) => host.replica(id)?.leading);
  const [leader, follower, writer] = [members[at]!, members[1 - at]!, stores[at]!];
  const holder = gatewayCoreOf(client);
  const cutOff = ({ engine }: typeof holder, ...from: number[]) =>
    (engine as TestableEngine).cutOff(from, from);

  await leader.engine.suspendClientLeases(id, 1);
  cutOff(holder, leader.nodeId);
  await writer.set("key", "new");
  cutOff(leader, follower.nodeId);
  const inFlight = writer.set("other", 1, { timeout: 30_000 });
  cutOff(holder);
  const fetches = vi.spyOn(holder.engine, "readRecords");
  const values = new Set<unknown>();
  while (fetches.mock.calls.length < 3) values.add(await store.get("key", { retry: 30 }));
  cutOff(leader);
  await inFlight;
  expect([...values]).toEqual(["new"]);
});

it("an application's queries run on the client, unless they read the clock", async () => {
  const { client, registers } = await openRegisters("own", "v1");
  expect(await readLocally(client, () => registers.query("key", "value"))).toBe("v1: 1");
  await readUntil(client, "own", "clock", () => registers.query("key", "time"));
  await expect(registers.query("key", "fail")).rejects.toMatchObject({ code: "QUERY_FAILED" });
  expect(await registers.query("key", "value")).toBe("v1: 1");
});

it("a client with another module version, or members without local reads, forward", async () => {
  const { client, registers } = await openRegisters("versions", "v2");
  await readUntil(client, "versions", "version", () => registers.query("key", "value"));
  expect(await registers.query("key", "value")).toBe("v1: 1");
  const off = await openEverywhere("off", false);
  await readUntil(off.client, "off", "version", () => off.store.get("key"));
  expect(localReadsOf(client) + localReadsOf(off.client)).toBe(0);
});

it("a member's new module version ends the leases for the old one", async () => {
  const { client, registers } = await openRegisters("rebound", "v1");
  await readLocally(client, () => registers.query("key", "value"));
  const module = registerModule("v2");
  for (const { kv } of cluster.nodes)
    await kv.bindKeyspace("rebound", module, null, { localReads: true });
  expect(await registers.query("key", "value")).toBe("v2: 1");
});

it("a write-heavy shard grants no lease", async () => {
  const { client, writer, store } = await openEverywhere("busy");
  await readUntil(client, "busy", "write_heavy", () =>
    Promise.all([store.get("key"), writer.set(Math.random(), 1), writer.set(Math.random(), 1)]),
  );
});

it("a sole voter waits for a client that it cannot reach, and then writes go on", async () => {
  const { member, seeds } = await startMembers(1);
  const writer = await openStore({ kv: member.kv });
  const client = await newHolder(seeds);
  const store = await openStore({ kv: client.kv });
  await writer.set("key", 1);
  await readLocally(client, () => store.get("key"));
  const engine = gatewayCoreOf(client).engine as TestableEngine;
  const { nodeId } = coreOf(member);
  engine.cutOff([nodeId], [nodeId]);
  await writer.set("key", 2);
  expect(engine.statistics().readLeasesHeld).toBe(0);
  const { readLeaseWaits } = coreOf(member).engine.statistics();
  await writer.set("key", 3);
  expect(coreOf(member).engine.statistics().readLeaseWaits).toBe(readLeaseWaits);
  engine.cutOff([], []);
  expect(await store.get("key", { retry: 30 })).toBe(3);
});

async function startShared(dataDir: string) {
  const node = createNode({ ...QUICK, dataDir, shared: true, logger: null });
  onTestFinished(() => node.close());
  await node.fleet.activate("a");
  await node.kv.init();
  return { node, store: await openStore({ kv: node.kv }) };
}

it("shared processes read locally by default, and see each other's writes after a handover", async () => {
  const dataDir = scratchDirectory();
  const start = () => startShared(dataDir);
  const [member, second, third] = [await start(), await start(), await start()];
  await member.store.set("key", 1);
  for (const { node, store } of [second, third])
    expect(await readLocally(node, () => store.get("key"))).toBe(1);
  await member.node.close();
  for (const [at, { store }] of [second, third].entries()) {
    await store.set("key", at + 2);
    expect([await second.store.get("key"), await third.store.get("key")]).toEqual([at + 2, at + 2]);
  }
  await Promise.all([second.node.close(), third.node.close()]);
});

it("a clean shutdown spares the next process the wait for leases", async () => {
  const { member, seeds } = await startMembers(1);
  await openStore({ kv: member.kv });
  const client = await newHolder(seeds);
  const store = await openStore({ kv: client.kv });
  await readLocally(client, () => store.get("key"));
  const marker = join(coreOf(member).settings.dataDir, "client-leases");
  expect(existsSync(marker)).toBe(true);
  await member.close();
  expect(gatewayCoreOf(client).engine.statistics().readLeasesHeld).toBe(0);
  expect(existsSync(marker)).toBe(false);
});

it("drops cleared keys from a client's cache", async () => {
  const holder = await newHolder();
  const open = ({ kv }: Pick<Caller, "kv">) => openStore({ kv, name: "cleared" });
  const [own, remote] = [await open(cluster.nodes[0]!), await open(holder)];
  for (const clearer of [own, remote]) {
    await own.set("a", 1);
    expect(await readLocally(holder, () => remote.get("a"))).toBe(1);
    expect([await clearer.clear(), await remote.get("a")]).toEqual([1, undefined]);
  }
});
