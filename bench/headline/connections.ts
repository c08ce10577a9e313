/** Connects an application process to a contender. Connections last until the process exits. */
import { setTimeout as sleep } from "node:timers/promises";
import { connect, createNode, type NodeOptions, openStore, type RaftKVFunctions } from "raft-kv";

import { connectEtcdLeader, operationsOf } from "../contenders/etcd.ts";
import type { PackageLoader } from "../contenders/peers.ts";
import { connectRedis, replicatedWriter } from "../contenders/redis.ts";
import type { Bank } from "../transactions/bank.ts";
import { etcdBank } from "../transactions/etcd-bank.ts";
import { raftKvBank } from "../transactions/raft-kv-bank.ts";
import { redisBank } from "../transactions/redis-bank.ts";
import type { Shop } from "./checkouts.ts";
import type { FollowerReads, KeyValueStore } from "./closed-loop.ts";
import { nameOf, numberOf } from "./data.ts";

import { INDEXED_SCRIPT, openIndexedQuotas, ownedUseOf, parseOwnedQuota } from "./models.ts";
import type { Part, PartUser, Redis } from "./parts/part.ts";
import { parseQuota, QUOTA_SCRIPT, type Quotas, quotaModule, useOf } from "./quotas.ts";
import { raftKvShop, SHOP_KEYSPACES } from "./raft-kv-shop.ts";
import { redisShop } from "./redis-shop.ts";
import { REQUEST_KEYSPACES, raftKvSite, redisSite, type Site } from "./requests.ts";
import { type DataSet, PROCESSES } from "./scenarios.ts";

const STARTUP_TIMEOUT_MS = 90_000;
/** With one connection, a write would first wait for the `WAIT` of the writes before it. */
const REDIS_WRITERS = 4;

export type Endpoint =
  | { readonly kind: "members" | "shared"; readonly options: NodeOptions }
  | {
      readonly kind: "clients" | "local-clients";
      readonly seeds: readonly string[];
      readonly secret: string | undefined;
    }
  | { readonly kind: "redis" | "one-redis"; readonly host: string; readonly port: number }
  | { readonly kind: "etcd"; readonly urls: readonly string[] };

export interface Connection {
  /** Resolves once no shard is being split or moved. Peers have one store for all data sets. */
  openStore(data: DataSet): Promise<KeyValueStore>;
  openBank(data: DataSet): Promise<Bank>;
  openQuotas?(data: DataSet): Promise<Quotas>;
  openShop?(): Promise<Shop>;
  followerReads?(): Promise<FollowerReads>;
  openSite?(): Promise<Site>;
  openPart?(part: Part, data: DataSet): Promise<PartUser>;
}

export async function openConnection(
  endpoint: Endpoint,
  packages: PackageLoader,
): Promise<Connection> {
  switch (endpoint.kind) {
    case "members":
    case "shared": {
      const node = createNode(endpoint.options);
      await node.fleet.activate("bench");
      await node.kv.init();
      const followerReads = async () => followerReadsOf(await node.fleet.metrics());
      return { ...openRaftKv(node.kv, endpoint.kind === "shared" ? 1 : PROCESSES), followerReads };
    }
    case "clients": {
      const { seeds, secret } = endpoint;
      const client = await connect({ seeds, secret, connectTimeout: STARTUP_TIMEOUT_MS });
      return openRaftKv(client.kv, PROCESSES);
    }
    case "local-clients": {
      const { seeds, secret } = endpoint;
      const client = await connect({
        seeds,
        secret,
        connectTimeout: STARTUP_TIMEOUT_MS,
        localReads: true,
      });
      const followerReads = async () => followerReadsOf(await client.metrics());
      return { ...openRaftKv(client.kv, PROCESSES), followerReads };
    }
    case "redis":
      return openRedis(packages, endpoint.host, endpoint.port);
    case "one-redis": {
      const { host, port } = endpoint;
      const client = await connectRedis(packages, port, { host });
      const openBank = () => Promise.reject(new Error("transfers need a replicated Redis"));
      return { openStore: async () => client, openBank };
    }
    case "etcd": {
      const client = await connectEtcdLeader(packages, endpoint.urls);
      return {
        openStore: async () => operationsOf(client),
        openBank: async () => etcdBank(client),
      };
    }
  }
}

function openRaftKv(kv: RaftKVFunctions, replicas: number): Connection {
  const open = async (name: string, { shards }: DataSet) => {
    const fixed = shards !== undefined && { policy: { minShards: shards, maxShards: shards } };
    const store = await openStore({ kv, name, ...fixed });
    await waitUntilSettled(kv, name, replicas, shards);
    return store;
  };
  const openStores = async (data: DataSet): Promise<KeyValueStore> => {
    if (data.stores === undefined) return open(nameOf(data), data);
    const storeOf = await openEach(data, (name) => open(name, data));
    return {
      get: (key) => storeOf(key).get(key),
      set: (key, value) => storeOf(key).set(key, value),
    };
  };
  const openQuotas = async (data: DataSet): Promise<Quotas> => {
    const openOne = async (name: string) => {
      const quotas = await (data.isIndexed ? openIndexedQuotas : openModule)(kv, name);
      await waitUntilSettled(kv, name, replicas);
      return quotas;
    };
    if (data.stores === undefined) return openOne(nameOf(data));
    const quotasOf = await openEach(data, openOne);
    return {
      use: (key, note) => quotasOf(key).use(key, note),
      read: (key) => quotasOf(key).read(key),
    };
  };
  const settle = (names: readonly string[]) =>
    Promise.all(names.map((name) => waitUntilSettled(kv, name, replicas)));
  const openPart = async (part: Part, data: DataSet) => {
    const user = await part.onRaftKv(kv, nameOf(data), data);
    await settle([nameOf(data)]);
    return user;
  };
  const openSite = async () => {
    const site = await raftKvSite(kv);
    await settle(REQUEST_KEYSPACES);
    return site;
  };
  const openBank = async (data: DataSet) =>
    raftKvBank(kv, nameOf(data), await open(nameOf(data), data));
  const openShop = async () => {
    const shop = await raftKvShop(kv);
    await settle(SHOP_KEYSPACES);
    return shop;
  };
  return { openStore: openStores, openShop, openQuotas, openPart, openSite, openBank };
}

/** Opens the keyspaces among which a data set is divided, and returns the one for each key. */
async function openEach<T>(
  data: DataSet,
  open: (name: string) => Promise<T>,
): Promise<(key: string) => T> {
  const names = Array.from({ length: data.stores ?? 1 }, (_, at) => `${nameOf(data)}-${at}`);
  const opened = await Promise.all(names.map(open));
  return (key) => opened[numberOf(key) % opened.length] as T;
}

async function openModule(kv: RaftKVFunctions, name: string): Promise<Quotas> {
  const keyspace = await kv.openKeyspace(name, quotaModule);
  return {
    use: (key, note) => keyspace.command(key, useOf(note)),
    read: (key) => keyspace.query(key, null),
  };
}

function followerReadsOf(metrics: string): FollowerReads {
  const series = metrics.split("\n").filter((it) => it.startsWith("raftkv_follower_reads_total{"));
  const sum = (lines: string[]) => lines.reduce((all, it) => all + Number(it.split(" ").at(-1)), 0);
  return { local: sum(series.filter((it) => it.includes('outcome="local"'))), total: sum(series) };
}

/**
 * Waits until every shard has a leader and all its replicas. With a fixed `count` of shards, also
 * waits until no member leads more than its share.
 */
async function waitUntilSettled(
  kv: RaftKVFunctions,
  keyspace: string,
  replicas: number,
  count?: number,
): Promise<void> {
  const deadline = performance.now() + STARTUP_TIMEOUT_MS;
  const share = Math.ceil((count ?? Number.POSITIVE_INFINITY) / replicas);
  for (;;) {
    const shards = await kv.shards(keyspace);
    const isSettled = shards.every(({ leader, members }) => {
      const led = shards.filter((shard) => shard.leader === leader).length;
      return leader !== null && members.length === replicas && led <= share;
    });
    if (isSettled && shards.length === (count ?? shards.length)) return;
    if (performance.now() > deadline) {
      const leaders = shards.map(({ leader }) => leader).join(", ");
      throw new Error(`the shards of "${keyspace}" did not settle; their leaders are ${leaders}`);
    }
    await sleep(200);
  }
}

/** `WAIT` blocks its connection, so reads get a connection of their own. */
async function openRedis(packages: PackageLoader, host: string, port: number): Promise<Connection> {
  const reader = await connectRedis(packages, port, { host });
  const writers = Array.from({ length: REDIS_WRITERS }, () =>
    connectRedis(packages, port, { host }),
  );
  const write = await replicatedWriter(await Promise.all(writers));
  const load = async (script: string) => String(await reader.script("LOAD", script));
  const redis: Redis = { reader, write, load, address: { host, port }, packages };
  const openIndexed = async (): Promise<Quotas> => {
    const script = await load(INDEXED_SCRIPT);
    const keysOf = (key: string) => [`owned:${key}`, "by-owner", "by-used"];
    return {
      use: (key, note) =>
        write(["evalsha", script, 3, ...keysOf(key), ...ownedUseOf(note)]) as Promise<number>,
      read: async (key) => {
        const text = await reader.get(`owned:${key}`);
        return text === null ? undefined : parseOwnedQuota(text);
      },
    };
  };
  const openQuotas = async (data: DataSet): Promise<Quotas> => {
    if (data.isIndexed) return openIndexed();
    const prefix = `${nameOf(data)}:`;
    const script = await load(QUOTA_SCRIPT);
    return {
      use: (key, note) =>
        write(["evalsha", script, 1, prefix + key, ...useOf(note)]) as Promise<number>,
      read: async (key) => {
        const text = await reader.get(prefix + key);
        return text === null ? undefined : parseQuota(text);
      },
    };
  };
  const store: KeyValueStore = {
    get: (key) => reader.get(key),
    set: (key, value) => write(["set", key, value]),
  };
  return {
    openStore: async () => store,
    openQuotas,
    openShop: () => redisShop(redis),
    openSite: () => redisSite(redis),
    openPart: (part, data) => part.onRedis(redis, nameOf(data), data),
    openBank: () => redisBank(packages, host, port),
  };
}
