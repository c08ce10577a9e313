/** Once any read path has shown a write, every read that starts later shows it too. */
import { afterAll, beforeAll, expect, it, vi } from "vitest";
import { openStore, type Store, type ValuePerKey } from "../../../../ts/index.ts";
import type { NativeShard } from "../../../../ts/shard/leader/native-shard.ts";
import {
  createTestCluster,
  type TestCluster,
  type TestNode,
} from "../../../../ts/tools/testing/index.ts";
import { coreOf, replicaOf } from "../support/internals.ts";
import { rolesOf } from "../support/local-reads.ts";
import { collect } from "../support/waiting.ts";

const HOUR_MS = 3_600_000;
const ONE_SHARD = { maxShards: 1 };
/**
 * Ends a wait for a write that needs the blocked event loop after all, such as a put during a pause.
 * After 1.5 s, another node would take over the leadership.
 */
const BLOCK_MS_MAX = 1_000;

/** Reads whether a key exists. */
type Path = (store: Store, key: string) => Promise<boolean>;

const PATHS: Record<string, Path> = {
  get: async (store, key) => (await store.get(key)) !== undefined,
  // A signal keeps a forwarded read away from the leader's engine.
  "get by the leader's runtime": async (store, key) =>
    (await store.get(key, { signal: new AbortController().signal })) !== undefined,
  list: async (store, key) => (await store.list({ start: key })).entries[0]?.key === key,
  keys: async (store, key) => (await collect(store.keys())).includes(key),
  atomic: async (store, key) => !(await store.atomic().check(key, undefined).commit()).ok,
  transaction: (store, key) => store.transaction(async (tx) => (await tx.get(key)) !== undefined),
  "the initial values of a watch": async (store, key) => {
    // A key that they lack arrives as a change.
    for await (const { isPresent } of store.watch({ keys: [key], present: true })) return isPresent;
    return false;
  },
};

let cluster: TestCluster;
let nodes: Record<"leader" | "follower", TestNode>;
const stores = new Map<TestNode, Store>();
let written = 0;

beforeAll(async () => {
  const options = { balancingInterval: HOUR_MS, heartbeatInterval: 20, electionTimeout: 2_000 };
  cluster = await createTestCluster({ options });
  for (const node of cluster.nodes)
    stores.set(node, await openStore({ kv: node.kv, name: "s", ordered: true, policy: ONE_SHARD }));
  nodes = await rolesOf(cluster, "s");
  await storeOn("leader").increment("old");
});
afterAll(() => cluster.close());

function storeOn(role: keyof typeof nodes): Store {
  return stores.get(nodes[role]) as Store;
}

/** The paths that miss a key, on each node. They all start now. */
async function pathsThatMiss(key: string): Promise<string[]> {
  const reads = (["leader", "follower"] as const).flatMap((role) =>
    Object.entries(PATHS).map(async ([name, shows]) =>
      (await shows(storeOn(role), key)) ? [] : [`${name} on the ${role}`],
    ),
  );
  return (await Promise.all(reads)).flat();
}

/** Lets a command be proposed, without an event-loop turn. */
async function propose(): Promise<void> {
  for (let ticks = 0; ticks < 50; ticks++) await null;
}

/** Blocks the event loop of all nodes until a node's engine has applied more changes. */
function blockUntilChanged(node: TestNode, shard: string, before: number): void {
  const cell = new Int32Array(new SharedArrayBuffer(4));
  const end = performance.now() + BLOCK_MS_MAX;
  while (performance.now() < end && replicaOf(node, shard).changes <= before)
    Atomics.wait(cell, 0, 0, 1);
}

/** Creates a key that a node's engine has, while the leader's cache still says that it is absent. */
async function createUnnoticed(
  node: TestNode,
  key: string,
  by: Write,
): Promise<{ done: Promise<unknown> }> {
  const leader = storeOn("leader");
  const shard = replicaOf(nodes.leader, "s_0").machine as NativeShard;
  await leader.get(key);
  if (by === "put") await expect.poll(() => shard.takesPuts).toBe(true);
  const { changes } = replicaOf(nodes.leader, "s_0");
  const done = by === "put" ? leader.set(key, 1) : leader.increment(key);
  void leader.get(key);
  await propose();
  coreOf(nodes.leader).client.flush();
  blockUntilChanged(node, "s_0", changes);
  return { done };
}

const ROLES = ["leader", "follower"] as const;
const WRITES = ["command", "put"] as const;
type Write = (typeof WRITES)[number];
const CASES = ROLES.flatMap((role) => WRITES.map((by) => [role, by] as const));
const FIRSTS = CASES.flatMap((it) => Object.keys(PATHS).map((name) => [name, ...it] as const));

it.each(FIRSTS)("no path misses what %s on the %s has shown of a %s", async (name, role, by) => {
  const key = `key ${++written}`;
  const { done } = await createUnnoticed(nodes[role], key, by);
  const shows = () => (PATHS[name] as Path)(storeOn(role), key);
  expect((await shows()) || (await done.then(shows))).toBe(true);
  expect(await pathsThatMiss(key)).toEqual([]);
  await done;
});

it.each(CASES)("no path misses what a watch on the %s has shown of a %s", async (role, by) => {
  const key = `key ${++written}`;
  const earlier = storeOn(role).watch({ keys: [key, "old"], present: true });
  for await (const _old of earlier) break;
  const { done } = await createUnnoticed(nodes[role], key, by);
  for await (const _change of storeOn(role).watch({ keys: [key], from: earlier.token })) {
    expect(await pathsThatMiss(key)).toEqual([]);
    break;
  }
  await done;
});

it("holds back reads after one that found the engine ahead of its key's batch", async () => {
  const [key, store] = [`key ${++written}`, storeOn("leader")];
  await store.increment(key);
  const replica = replicaOf(nodes.leader, "s_0");
  const { changes } = replica;
  const done = store.increment(key);
  await propose();
  blockUntilChanged(nodes.leader, "s_0", changes);
  // A put that the engine applies next has the same effect, but no test can delay its announcement.
  using readable = vi.spyOn(replica, "canRead").mockReturnValueOnce(true);
  using exposed = vi.spyOn(replica, "expose");
  const read = store.get(key);
  expect(readable).toHaveBeenCalled();
  expect(exposed.mock.calls[0]?.[0]).toBeGreaterThan(replica.applied);
  expect([await read, await done]).toEqual([2, 2]);
});

it("no path misses an acknowledged write", async () => {
  for (let round = 0; round < 5; round++) {
    const key = `key ${++written}`;
    await storeOn("leader").set(key, 1);
    expect(await pathsThatMiss(key)).toEqual([]);
  }
});

it.each([false, true])("a hook's query sees its command, untilDone: %s", async (untilDone) => {
  const name = `hooked-${untilDone}`;
  const register: ValuePerKey<number, string, number, null, null, number> = {
    command: (_before, _size, _key, value) => [null, 1, value, 1],
    query: (value) => [value, 1],
  };
  let found: { readonly query: Promise<unknown> } | undefined;
  for (const { kv } of cluster.nodes) {
    const onCommandCommitted = (_before: unknown, _size: number, key: string) => {
      found ??= { query: kv.query(name, key, null) };
    };
    await kv.openKeyspace(name, register, { untilDone, onCommandCommitted }, ONE_SHARD);
  }
  const { leader } = await rolesOf(cluster, name);
  const { changes } = replicaOf(leader, `${name}_0`);
  const done = leader.kv.command(name, "key", 1);
  void leader.kv.query(name, "key", null);
  await propose();
  blockUntilChanged(leader, `${name}_0`, changes);
  const shard = replicaOf(leader, `${name}_0`).machine as NativeShard;
  // Setting a hook makes it read the pending events, which include those not yet reported.
  const { observer } = shard;
  shard.observer = observer;
  await done;
  await expect.poll(() => found).toBeDefined();
  expect(await found?.query).toBe(1);
});

type Renewal = (store: Store, key: string) => Promise<unknown>;

const RENEWALS: Record<string, Renewal> = {
  "a new TTL": (store, key) => store.expire(key, HOUR_MS),
  // The id keeps it from being a put, which the host does not propose.
  "a rewrite": (store, key) => store.set(key, 2, { id: key }),
  "a transaction": (store, key) => store.atomic().set(key, 2).commit(),
};

it.each(Object.keys(RENEWALS))("no scan misses a key while %s is in flight", async (name) => {
  const key = `key ${++written}`;
  const store = storeOn("leader");
  await store.set(key, 1, { ttl: 60_000 });
  const { engine } = coreOf(nodes.leader);
  const held: Parameters<typeof engine.propose>[] = [];
  using proposals = vi
    .spyOn(engine, "propose")
    .mockImplementation((group, number, bytes, length) => {
      held.push([group, number, Buffer.from(bytes.subarray(0, length)), length]);
    });
  const done = (RENEWALS[name] as Renewal)(store, key);
  await expect.poll(() => held.length).toBeGreaterThan(0);
  cluster.advanceTime(60_000);
  const scans = ROLES.flatMap((role) =>
    [PATHS.list, PATHS.keys].map((shows) => (shows as Path)(storeOn(role), key)),
  );
  // A scan of other keys need not wait.
  await storeOn("follower").list({ prefix: "old" });
  proposals.mockRestore();
  for (const proposal of held) engine.propose(...proposal);
  await done;
  expect(await store.get(key)).toBeDefined();
  expect(await Promise.all(scans)).toEqual([true, true, true, true]);
});
