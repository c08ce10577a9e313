/** The work per call of the store, keyspaces, transactions and watches. */
import { expect } from "vitest";
import {
  type Key,
  openStore,
  type Store,
  type ValuePerKey,
  type WatchOptions,
} from "../../../ts/index.ts";
import { openQueue } from "../../../ts/parts/index.ts";
import { type Kv, keyAt, scales, useCluster } from "./harness.ts";

useCluster();

const HOUR = 3_600_000;
const VALUE = { name: "Ada", since: new Date(0), photo: Buffer.alloc(32) };
const open = (kv: Kv, name: string): Promise<Store> => openStore({ kv, name, ordered: true });

/** Watches a key until a change that this call makes to it arrives. */
async function watchOnce(
  store: Store,
  filter: WatchOptions<Key>,
  change: () => Promise<unknown>,
): Promise<void> {
  for await (const { isPresent } of store.watch({ ...filter, present: true })) {
    if (!isPresent) return;
    await change();
  }
}

scales("store", {
  open,
  fill: (store, key) => store.set(key, VALUE),
  operations: {
    get: (store, { key }) => store.get(key),
    getMany: (store, { key }) => store.getMany([key, keyAt(1), keyAt(2)]),
    set: (store, { key }) => store.set(key, VALUE),
    "set with a TTL": (store, { key }) => store.set(key, VALUE, { ttl: HOUR }),
    "set with an idempotency key": (store, { key, id }) => store.set(key, VALUE, { id }),
    setIfAbsent: (store, { key }) => store.setIfAbsent(key, VALUE),
    compareAndSet: (store, { key }) => store.compareAndSet(key, VALUE, VALUE),
    increment: (store, { key }) => store.increment(["count", key]),
    ttl: (store, { key }) => store.ttl(key),
    expire: (store, { key }) => store.expire(key, HOUR),
    delete: {
      prepare: (store, { key }) => store.set(["deleted", key], VALUE),
      run: (store, { key }) => store.delete(["deleted", key]),
    },
    list: (store, { key }) => store.list({ start: key, limit: 5 }),
    entries: (store, { key }) => store.entries({ start: key, limit: 5 }).next(),
    watch: (store, { key, id }) => watchOnce(store, { keys: [key] }, () => store.set(key, id)),
    "list without values": (store, { key }) => store.list({ start: key, limit: 5, values: false }),
    count: (store, { key }) => store.count({ prefix: key }),
    clear: {
      prepare: (store, { id }) => store.set(["cleared", id, 1], VALUE),
      run: (store, { id }) => store.clear({ prefix: ["cleared", id] }),
    },
    "watch by prefix": (store, { key, id }) =>
      watchOnce(store, { prefix: key }, () => store.set(key, id)),
  },
});

scales("transactions", {
  open,
  fill: (store, key) => store.set(key, 0),
  operations: {
    atomic: (store, { key }) => store.atomic().increment(key).set(["log", key], VALUE).commit(),
    "atomic with an idempotency key": (store, { key, id }) =>
      store.atomic().increment(key).set(["log", key], VALUE).commit({ id }),
    "atomic that only reads": (store, { key }) => store.atomic().get(key).get(keyAt(1)).commit(),
    "transaction that only reads": (store, { key }) =>
      store.transaction((tx) => tx.getMany([key, keyAt(1)])),
    "transaction that reads and writes": (store, { key }) =>
      store.transaction(async (tx) => tx.set(key, (await tx.get<number>(key))! + 1), {
        timeout: 120_000,
      }),
  },
});

/** Sells one unit of the key's stock. */
const buy = (store: Store, key: string, id: string) =>
  store.atomic().increment(["stock", key], -1, { min: 0 }).set(["order", id], VALUE);

scales("refusals", {
  open,
  fill: (store, key) => store.set(key, 0),
  operations: {
    "atomic when sold out": (store, { key, id }) => buy(store, key, id).commit(),
    "atomic while selling out": {
      prepare: (store, { key }) => store.increment(["stock", key], 0.5),
      run: (store, { key, id }) => buy(store, key, id).commit(),
    },
    "atomic with an idempotency key while selling out": {
      prepare: (store, { key }) => store.increment(["stock", key], 0.5),
      run: (store, { key, id }) => buy(store, key, id).commit({ id }),
    },
    "atomic with a failed check": {
      prepare: (store, { key }) => store.delete(["owner", key]),
      run: (store, { key, id }) =>
        store.atomic().set(id, 1).check(["owner", key], undefined).set(["owner", key], id).commit(),
    },
    "atomic with a command that throws": (store, { key, id }) =>
      expect(store.atomic().set(id, 1).increment(key, 1n).commit()).rejects.toThrow("cannot add"),
    "command that throws": (store, { key }) =>
      expect(store.increment(key, 1n)).rejects.toThrow("cannot add"),
  },
});

scales("jobs of a store", {
  open: async (kv, name) => ({
    store: await open(kv, name),
    queue: await openQueue(`${name}-jobs`, { kv }),
  }),
  fill: ({ store }, key) => store.set(key, 0),
  operations: {
    "atomic with enqueue": ({ store, queue }, { key }) =>
      store.atomic().increment(key).enqueue(queue, key).commit(),
  },
});

type Members = Map<string, { readonly at: number }>;

/** A large Map under the first key, of which a call touches one entry. */
const groups: ValuePerKey<Members, string, string, number, string, number | undefined> = {
  command(members = new Map(), _size, _key, member) {
    const at = (members.get(member)?.at ?? 0) + 1;
    return [at, 1, members.set(member, { at }), members.size];
  },
  query: (members, _size, _key, member) => [members.get(member)?.at, 1],
};

scales("keyspace", {
  open: (kv, name) => kv.openKeyspace(name, groups, null, { maxShards: 1 }),
  fill: (keyspace, key) =>
    Promise.all([keyspace.command(keyAt(0), key), keyspace.command(key, "first")]),
  operations: {
    command: (keyspace, { key }) => keyspace.command(key, "first"),
    query: (keyspace, { key }) => keyspace.query(key, "first"),
    "stale query": (keyspace, { key }) => keyspace.query(key, "first", { consistency: "stale" }),
    async waitFor(keyspace, { key, id }) {
      const waiting = keyspace.waitFor(key, id, (at) => at !== undefined);
      await Promise.all([waiting, keyspace.command(key, id)]);
    },
    shards: (keyspace) => keyspace.shards(),
  },
});
