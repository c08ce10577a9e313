/** The leader's engine applies the store's plain writes, with the guarantees of commands. */

import { once } from "node:events";
import { Worker } from "node:worker_threads";
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from "vitest";
import {
  connect,
  type Key,
  openStore,
  type RaftKVError,
  type RaftKVNode,
  type Store,
} from "../../../ts/index.ts";
import { openCache } from "../../../ts/parts/index.ts";
import { storeModule } from "../../../ts/parts/store/module.ts";
import type { NativeShard } from "../../../ts/shard/leader/native-shard.ts";
import { createTestCluster, type TestCluster } from "../../../ts/tools/testing/index.ts";
import { expectCode, failure } from "../node/support/errors.ts";
import { coreOf, gatewayCoreOf, replicaOf } from "../node/support/internals.ts";
import { rolesOf } from "../node/support/local-reads.ts";
import { metricOf } from "../node/support/metrics.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";
import { seeded } from "../node/support/random.ts";
import { eventually, sleep } from "../node/support/waiting.ts";

const HOUR_MS = 3_600_000;
const ROLES = ["leader", "follower", "client"] as const;

type Process = Parameters<typeof gatewayCoreOf>[0];

/** A process's store, and the number of its writes that an engine has answered. */
interface Caller {
  readonly store: Store;
  puts(): number;
}

/** Opens a store and waits until its writes are puts. */
async function callerOf(process: Process, name: string): Promise<Caller> {
  const store = await openStore({ kv: process.kv, name });
  const caller = { store, puts: () => gatewayCoreOf(process).client.appliedAsPuts };
  await untilPuts(caller);
  return caller;
}

async function untilPuts({ store, puts }: Caller): Promise<void> {
  await eventually("a put", async () => {
    const before = puts();
    await store.delete("probe");
    return puts() > before;
  });
}

let cluster: TestCluster;
let client: Awaited<ReturnType<typeof connect>>;
let stores = 0;

beforeAll(async () => {
  cluster = await createTestCluster({ options: { balancingInterval: HOUR_MS } });
  client = await connect({ seeds: [cluster.nodes[0]!.address], logger: null });
});
afterAll(async () => {
  await client.close();
  await cluster.close();
});

async function openEverywhere() {
  const name = `puts${stores++}`;
  for (const { kv } of cluster.nodes) await openStore({ kv, name });
  const nodes = await rolesOf(cluster, name);
  const leader = await callerOf(nodes.leader, name);
  const follower = await callerOf(nodes.follower, name);
  return { name, nodes, leader, follower, client: await callerOf(client, name) };
}

/** A store on a single node, whose leadership cannot move, and on a client of it. */
async function openOnOneNode() {
  const node = await openNode({ listen: "127.0.0.1:0" });
  const leader = { node, ...(await callerOf(node, "single")) };
  const seeds = (await node.fleet.admin.nodes()).map(({ address }) => address as string);
  const own = await connect({ seeds, logger: null });
  onTestFinished(() => own.close());
  return { leader, other: await callerOf(own, "single") };
}

/** A node that has cached `value`, and a client in a worker thread that sets `done` once it has written. */
async function leaderAndWorker(value: unknown) {
  const node = await openNode({ listen: "127.0.0.1:0" });
  const { store } = await callerOf(node, "blocked");
  await store.set("key", value);
  const done = new Int32Array(new SharedArrayBuffer(4));
  const seeds = (await node.fleet.admin.nodes()).map(({ address }) => address);
  const worker = new Worker(new URL("../process/programs/put-worker.mjs", import.meta.url), {
    workerData: { seeds, name: "blocked", done },
  });
  onTestFinished(async () => void (await worker.terminate()));
  await once(worker, "message");
  expect(await store.get("key")).toBe(value);
  return { node, store, worker, done };
}

it("answers a client while the leader's event loop is blocked, and the leader reads the write", async () => {
  const { node, store, worker, done } = await leaderAndWorker("old");
  worker.postMessage("put");
  expect(Atomics.wait(done, 0, 0, 20_000)).not.toBe("timed-out");
  // No event has been handled since the old value was cached.
  expect(await store.get("key")).toBe("new");
  expect(await once(worker, "message")).toEqual([[false, true]]);
  expect(metricOf(await node.fleet.metrics(), "engine_writes_total")).toBeGreaterThan(0);
});

it("answers a command while the leader's event loop is blocked after proposing it", async () => {
  const { node, store, worker, done } = await leaderAndWorker(1);
  const { engine } = coreOf(node);
  const propose = engine.propose.bind(engine);
  const seen = new Promise((resolve) => {
    vi.spyOn(engine, "propose").mockImplementationOnce((...args) => {
      propose(...args);
      const wait = Atomics.wait(done, 0, 0, 20_000);
      // The read starts before the host hears of the commit.
      resolve(Promise.all([wait !== "timed-out", store.get("key")]));
    });
  });
  const answered = once(worker, "message");
  worker.postMessage("command");
  expect(await seen).toEqual([true, 2]);
  expect(await answered).toEqual([[2]]);
});

it("does not let the handle of a removed store write to a cache of the same name", async () => {
  const { name, nodes, client: stale } = await openEverywhere();
  await nodes.leader.kv.deregisterKeyspace(name);
  const caches = await Promise.all(
    cluster.nodes.map(({ kv }) => openCache(name, { kv, lifetime: HOUR_MS })),
  );
  await caches[0]!.set("key", 1);
  // The client's first calls go to the removed keyspace.
  const deletion = () => stale.store.delete("key").catch((error: RaftKVError) => error.code);
  await expect.poll(deletion).toBe("COMMAND_FAILED");
  const { leader } = await rolesOf(cluster, name);
  const shard = replicaOf(leader, `${name}_0`).machine as NativeShard;
  await expect.poll(() => shard.takesPuts).toBe(true);
  for (let at = 0; at < 3; at++) expect(await deletion()).toBe("COMMAND_FAILED");
  expect(await caches[0]!.get("key")).toBe(1);
});

describe.each(ROLES)("on the %s", (role) => {
  it("gives the results, values and TTLs of commands, without the host", async () => {
    const all = await openEverywhere();
    const { store, puts } = all[role];
    const before = puts();
    const keys: Key[] = [1, "é", ["a", 2n], Uint8Array.of(1)];
    const values = ["set", 0, null, "x".repeat(300), { a: [Buffer.of(1), new Date(5)] }, NaN];
    for (const key of keys) {
      for (const value of values) {
        await store.set(key, value);
        for (const reader of ROLES) expect(await all[reader].store.get(key)).toEqual(value);
      }
      expect(await store.setIfAbsent(key, 1, { ttl: HOUR_MS })).toBe(false);
      expect([await store.delete(key), await store.delete(key)]).toEqual([true, false]);
      expect(await all.leader.store.get(key)).toBeUndefined();
      expect(await store.setIfAbsent(key, 1, { ttl: 2_000 * HOUR_MS })).toBe(true);
      expect(Math.round((await store.ttl(key))! / HOUR_MS)).toBe(2_000);
      await store.set(key, 1);
      expect(await store.ttl(key)).toBe(Infinity);
    }
    // A write that overlaps with its node's consistency check follows that to the host.
    expect(puts() - before).toBeGreaterThan(keys.length * (values.length + 4));
  });

  it("keeps the call order of unawaited puts, commands and transactions", async () => {
    const all = await openEverywhere();
    const { store, puts } = all[role];
    const random = seeded(ROLES.indexOf(role) + 1);
    const model = new Map<number, number>();
    const checks: Promise<void>[] = [];
    const expectResult = (call: Promise<unknown>, result: unknown, step: number) =>
      checks.push(call.then((actual) => expect(actual, `step ${step}`).toEqual(result)));
    const before = puts();
    for (let step = 0; step < 1_200; step++) {
      const [key, choice] = [Math.floor(random() * 6), random()];
      const current = model.get(key);
      if (step % 1_000 === 500) {
        checks.push(
          store
            .atomic()
            .set(key, -step)
            .commit()
            .then(() => undefined),
        );
        model.set(key, -step);
      } else if (choice < 0.5) {
        expectResult(store.set(key, step), undefined, step);
        model.set(key, step);
      } else if (choice < 0.7) {
        expectResult(store.setIfAbsent(key, step), current === undefined, step);
        model.set(key, current ?? step);
      } else if (choice < 0.88) {
        expectResult(store.delete(key), model.delete(key), step);
      } else {
        expectResult(store.increment(key), (current ?? 0) + 1, step);
        model.set(key, (current ?? 0) + 1);
      }
      const pause = random();
      if (pause < 0.1) await Promise.all(checks.splice(0));
      else if (pause < 0.6) await new Promise(setImmediate);
    }
    await Promise.all(checks);
    const keys = [0, 1, 2, 3, 4, 5];
    expect(await store.getMany(keys)).toEqual(keys.map((key) => model.get(key)));
    expect(puts()).toBeGreaterThan(before);
  });
});

it("lets commands, transactions and clear finish beside a flood of puts on their keys", async () => {
  const { leader, follower, client } = await openEverywhere();
  let isFlooding = true;
  const flood = async ({ store }: Caller, key: string) => {
    for (let value = 0; isFlooding; value += 1_000) await store.set(key, value);
  };
  const floods = [follower, client].flatMap((it) => ["a", "a", "b"].map((key) => flood(it, key)));
  for (let round = 0; round < 3; round++) {
    await untilPuts(client);
    expect((await leader.store.increment("a")) % 1_000).toBeGreaterThan(0);
    await untilPuts(client);
    await leader.store.transaction(async (tx) => tx.set("b", await tx.get("a")));
    await untilPuts(client);
    await leader.store.setMany(Array.from({ length: 50 }, (_, key) => [key, key]));
    expect(await leader.store.clear()).toBeGreaterThanOrEqual(50);
    expect(await leader.store.get(7)).toBeUndefined();
  }
  isFlooding = false;
  await Promise.all(floods);
});

it("reruns a whole batch that began on a value which a put had replaced", async () => {
  const { name, nodes, leader, follower } = await openEverywhere();
  await follower.store.set("key", { isNumber: false });
  await leader.store.get("key");
  const { native } = replicaOf(nodes.leader, `${name}_0`);
  const { changes } = native!;
  const written = follower.store.set("key", 5);
  gatewayCoreOf(nodes.follower).client.flush();
  // Block the event loop, so that the leader's host does not hear of the put.
  const end = performance.now() + 20_000;
  while (native!.changes === changes) expect(performance.now()).toBeLessThan(end);
  const totals = [leader.store.increment("key"), leader.store.increment("key")];
  expect(await Promise.all([written, ...totals])).toEqual([undefined, 6, 7]);
});

it("discards a loaded value that a put has overtaken", async () => {
  const { leader, other } = await openOnOneNode();
  const { engine } = coreOf(leader.node);
  const [tryFindRecord, findRecords] = [
    engine.tryFindRecord.bind(engine),
    engine.findRecords.bind(engine),
  ];
  let delayed: { readonly key: string; overtake(): Promise<void> } | undefined;
  const isDelayed = (keys: Uint8Array) => delayed && Buffer.from(keys).includes(delayed.key);
  onTestFinished(() => void vi.restoreAllMocks());
  vi.spyOn(engine, "tryFindRecord").mockImplementation(
    (group, key, isQuery) => !isDelayed(key) && tryFindRecord(group, key, isQuery),
  );
  vi.spyOn(engine, "findRecords").mockImplementation(async (group, keys) => {
    const found = await findRecords(group, keys);
    if (isDelayed(keys)) await delayed?.overtake();
    return found;
  });
  const command = vi.spyOn(storeModule, "command");
  let tries = 0;
  // During a pause of puts, a write goes to the host and overtakes nothing.
  const outcome = await eventually("a put during the load", async () => {
    const key = `key${tries++}`;
    await other.store.set(key, 1);
    let written: Promise<void> | undefined;
    let isOvertaken = false;
    const overtake = async () => {
      delayed = undefined;
      written = other.store.set(key, 5);
      isOvertaken = await Promise.race([written.then(() => true), sleep(1_000).then(() => false)]);
      await leader.store.get("other");
    };
    delayed = { key, overtake };
    command.mockClear();
    const total = await leader.store.increment(key);
    await written;
    return isOvertaken && { total, seen: command.mock.calls.map(([current]) => current) };
  });
  expect(outcome).toEqual({ total: 6, seen: [5] });
});

it("takes each token once, whichever path takes it", async () => {
  const all = await openEverywhere();
  let taken = 0;
  let added = 0;
  const work = async ({ store }: Caller) => {
    for (let round = 0; round < 100; round++) {
      if (await store.setIfAbsent("token", 0)) added++;
      if (await store.compareAndSet("token", 0, undefined)) taken++;
      if (await store.delete("token")) taken++;
    }
  };
  await Promise.all(ROLES.map((role) => work(all[role])));
  expect([taken, await all.leader.store.get("token")]).toEqual([added, undefined]);
});

it("shows puts and their expiry to watches and waitFor, and deletes expired keys", async () => {
  const { name, nodes, leader, client } = await openEverywhere();
  const changes: unknown[] = [];
  const watch = leader.store.watch({ keys: ["key"] });
  const watching = (async () => {
    for await (const { after } of watch) if (changes.push(after) === 4) return;
  })();
  const keyspace = await nodes.follower.kv.openKeyspace(name, storeModule);
  const waiting = keyspace.waitFor("key", "get", (value) => value === 1, { interval: 60_000 });
  await sleep(300);
  const before = client.puts();
  await client.store.set("key", 1);
  await waiting;
  await client.store.set("key", 1);
  await client.store.set("key", 2, { ttl: 200 });
  await eventually("the expiry", () => changes.length === 3);
  expect(await client.store.setIfAbsent("key", 3)).toBe(true);
  await watching;
  expect([changes, client.puts() - before]).toEqual([[1, 2, undefined, 3], 4]);
});

it("leaves unusual writes to the host, in call order", async () => {
  const { leader, client } = await openEverywhere();
  const { store, puts } = client;
  const shared = { a: 1 };
  const large = new Map(Array.from({ length: 2_000 }, (_, at) => [at, `value ${at}`]));
  const before = puts();
  for (const value of [[shared, shared], "x".repeat(100_000), large]) {
    await store.set("key", value);
    expect(await leader.store.get("key")).toEqual(value);
  }
  // The engine refuses to replace a value that is stored in chunks.
  const results = [store.delete("key"), store.setIfAbsent("key", 1), store.increment("key")];
  expect(await Promise.all(results)).toEqual([true, true, 2]);
  await store.set("key", large);
  expect(await store.delete("key")).toBe(true);
  expect(await store.setIfAbsent("key", 1, { id: "once" })).toBe(true);
  expect(await store.setIfAbsent("key", 1, { id: "once" })).toBe(true);
  expect(puts()).toBe(before);
});

it("lets a hook see every write, and rejects malformed commands", async () => {
  const node = await openNode();
  const { store } = await callerOf(node, "hooked");
  const command = { type: "set", value: 1, unless: 2 };
  await expectCode(() => node.kv.command("hooked", "key", command), "COMMAND_FAILED");
  const seen: unknown[] = [];
  const hook = { onCommandCommitted: (...event: unknown[]) => void seen.push(event[5]) };
  await node.kv.openKeyspace("hooked", storeModule, hook);
  await store.set("key", 1);
  await store.delete("key");
  await expect.poll(() => seen).toEqual([1, undefined]);
});

it("replays puts after a restart", async () => {
  const dataDir = scratchDirectory();
  const first: RaftKVNode = await openNode({ dataDir });
  const { store } = await callerOf(first, "kept");
  await store.setMany(
    new Map([
      ["a", 1],
      ["b", 2],
    ]),
    { ttl: HOUR_MS },
  );
  await store.delete("b");
  await first.close();
  const again = await openStore({ kv: (await openNode({ dataDir })).kv, name: "kept" });
  expect(await again.getMany(["a", "b"])).toEqual([1, undefined]);
  expect(await again.ttl("a")).toBeLessThanOrEqual(HOUR_MS);
});

it("applies each put once and in order while leaders change", async () => {
  const { name, client } = await openEverywhere();
  let isWriting = true;
  const write = async (key: number) => {
    const { store } = client;
    while (isWriting) {
      const calls: Promise<unknown>[] = [store.setIfAbsent(key, 1)];
      await new Promise(setImmediate);
      calls.push(store.delete(key), store.delete(key));
      expect(await Promise.all(calls)).toEqual([true, true, false]);
    }
  };
  const writers = Promise.all([0, 1, 2, 3].map(write));
  for (let round = 0; round < 2; round++) {
    const leader = await cluster.leaderOf(`${name}_0`);
    await cluster.kill(leader);
    await untilPuts(client);
    await cluster.restart(leader);
    await openStore({ kv: leader.kv, name });
  }
  isWriting = false;
  await writers;
});

describe("setMany and deleteMany", () => {
  const open = async () => (await callerOf(await openNode(), "many")).store;

  it("write in call order and count the keys that existed", async () => {
    const store = await open();
    const written = store.setMany([
      ["a", 1],
      [["b"], 2],
      ["a", 3],
    ]);
    expect(await store.increment("a")).toBe(4);
    await written;
    await store.setMany([]);
    expect(await store.getMany(["a", ["b"]])).toEqual([4, 2]);
    expect(await store.deleteMany(["a", "a", ["b"], "missing"])).toBe(2);
    expect(await store.count()).toBe(0);
  });

  it("say which writes were applied", async () => {
    const store = await open();
    const error = await failure(() =>
      store.setMany([
        ["a", 1],
        ["b", () => 2],
        ["c", 3],
      ]),
    );
    expect(error).toMatchObject({ code: "DATA_CLONE", outcome: "unknown" });
    expect(error.outcomes).toEqual(["applied", "not applied", "applied"]);
    expect(error.message).toMatch(/^2 of 3 writes were applied, 1 were not; .* partly applied/);
    expect(await store.getMany(["a", "b", "c"])).toEqual([1, undefined, 3]);
    const aborted = await failure(() => store.deleteMany(["a"], { signal: AbortSignal.abort() }));
    expect(aborted).toMatchObject({ code: "ABORTED", outcome: "not applied" });
  });

  it("reject invalid lists before they write", async () => {
    const store = await open();
    const calls = [
      () => store.setMany({ a: 1 } as never),
      () => store.setMany([["a", 1], "ab"] as never),
      () =>
        store.setMany([
          ["a", 1],
          ["b", undefined],
        ]),
      () => store.setMany([["a", 1]], { id: "once" } as never),
      () => store.setMany([["a", 1]], { ttl: 0 }),
      () => store.setMany(Array.from({ length: 100_001 }, () => ["a", 1] as const)),
      () => store.deleteMany("key" as never),
      () => store.deleteMany(Uint8Array.of(1) as never),
    ];
    for (const call of calls) await expectCode(call, "INVALID_OPTION");
    expect(await store.count()).toBe(0);
  });
});
