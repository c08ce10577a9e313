/** Answers linearizable queries in a process without replicas, under read leases. */

import { copyQuery } from "../../base/codec/argument.ts";
import { keyIdentity, readKey } from "../../base/codec/key.ts";
import { Reader } from "../../base/codec/reader.ts";
import type { NativeEngine } from "../../replica/addon/engine.ts";
import type { ReadLease } from "../../replica/addon/read-lease.ts";
import { committedOf } from "../../shard/cache/committed.ts";
import type { CacheEvictor } from "../../shard/cache/key-cache.ts";
import type { EntryOwner, KeyIdentity } from "../../shard/protocol/entry.ts";
import type { LookupKey } from "../../shard/protocol/hosted-shard.ts";
import {
  FollowerCache,
  FollowerKey,
  type LeaseHolder,
} from "../../shard/read-cache/follower-cache.ts";
import {
  type KeyspaceFollowers,
  LeasedReads,
  type QueryCode,
} from "../../shard/read-cache/local-reads.ts";
import type { CallSettings } from "../call.ts";
import { EngineReads, mayWaitForEngine } from "./engine-reads.ts";

/** Stands in place of the length of a record that is too large to cache. */
const TOO_LARGE = -2;
/** The offsets of the stamp and the record in an item of a response. */
const STAMP_AT = 12;
const RECORD_AT = 20;
/** How many such keys a shard remembers, and for how many ticks of the lease clock: 4 s. */
const LARGE_KEYS_MAX = 1024;
const LARGE_KEY_TICKS = 128;

/** The code with which a process answers a keyspace's queries. */
export interface ClientCode extends Pick<QueryCode, "keyspace" | "module" | "expiry"> {
  /** Leaders grant leases only for their own version. These are tried in turn. */
  readonly versions: readonly string[];
}

/** The dependencies of `ClientReads`. */
export interface ClientReadsContext {
  readonly engine: NativeEngine;
  readonly heap: CacheEvictor;
  readonly followers: KeyspaceFollowers;
  /** The responsive remote node that is believed to lead the group, or 0. */
  remoteLeader(group: number): number;
  /** Adds to the node's number of reads in flight. */
  count(reads: number): void;
  /** Runs a query with `reader`, and forwards it if that cannot answer. */
  answer(
    key: FollowerKey,
    reader: Pick<LeaseHolder, "answer">,
    argument: unknown,
    call: CallSettings,
  ): Promise<unknown>;
  /** Repeats a query on the regular path. `spentMs` of its timeout are used up. */
  forward(key: unknown, argument: unknown, call: CallSettings, spentMs: number): Promise<unknown>;
}

/** A query that waits for its key's record. */
interface WaitingQuery {
  readonly argument: unknown;
  readonly call: CallSettings;
  resolve(result: Promise<unknown>): void;
}

/** A record that is being read from the leader. */
interface Fetch {
  readonly shard: LeasedShard;
  /** The lease in whose memory the stamp will count. */
  readonly lease: ReadLease;
  /** The key as it is cached, or will be. */
  readonly key: FollowerKey;
  query: WaitingQuery | null;
}

/** One shard's lease and cached keys. */
class LeasedShard extends LeasedReads {
  readonly cache: FollowerCache;
  readonly owner: EntryOwner;
  /** The node from which the lease is requested. */
  leader = 0;
  /** Answers without counting a local read, for a key that has just been fetched. */
  readonly afterFetch: Pick<LeaseHolder, "answer"> = {
    answer: (key, argument) => this.evaluate(key, argument),
  };
  private readonly versions: readonly string[];
  /** The position of the version for which the lease is requested. */
  private versionAt = 0;
  private readonly node: ClientReadsContext;
  /** The tick until which each key is not fetched again. */
  private readonly largeKeys = new Map<KeyIdentity, number>();

  constructor(group: number, code: ClientCode, node: ClientReadsContext) {
    const { engine, heap, followers } = node;
    super({ ...code, group }, engine, followers);
    this.versions = code.versions;
    this.node = node;
    this.cache = new FollowerCache(engine, group, heap, followers.index);
    this.owner = { group };
  }

  isCurrent(key: FollowerKey): boolean {
    return (this.lease as ReadLease).covers(key.hash, key.stamp) && key.isFresh;
  }

  /** Counts a query that the cache cannot answer. Returns the lease if its key should be fetched. */
  miss({ identity, hash }: LookupKey, isCached: boolean): ReadLease | null {
    const { lease } = this;
    if (lease === null) return this.forward("noLease");
    if (!lease.isRunning()) return this.forwardUncovered(lease, hash);
    const isLarge = lease.tick < (this.largeKeys.get(identity) ?? 0);
    this.forward(isCached && !isLarge ? "written" : "loading");
    return isLarge || lease !== this.lease ? null : lease;
  }

  /** Caches a fetched record. Returns the key unless its lease has ended. */
  store(
    { lease, key: sought }: Fetch,
    stamp: number,
    record: Uint8Array | null,
  ): FollowerKey | null {
    const { cache } = this;
    if (lease !== this.lease || !Number.isFinite(stamp) || !lease.isRunning()) return null;
    const known = cache.get(sought.identity);
    // Another response may have come first. A higher stamp would not prove its value newer: early
    // in a tenure, stamps are below the floor, among those of the previous one.
    if (known !== undefined && this.isCurrent(known)) {
      cache.publish(known, this, known.stamp);
      return known;
    }
    const committed = committedOf(this.engine, this.owner.group, sought, record);
    const key = cache.store(known ?? cache.add(sought), committed);
    cache.publish(key, this, stamp);
    return key;
  }

  noteLarge({ lease, key }: Fetch): void {
    if (this.largeKeys.size >= LARGE_KEYS_MAX) this.largeKeys.clear();
    this.largeKeys.set(key.identity, lease.tick + LARGE_KEY_TICKS);
  }

  close(): void {
    if (this.lease !== null && !this.engine.isEnding)
      this.engine.closeClientLease(this.owner.group);
    this.dropLease();
  }

  protected dropLease(): void {
    this.cache.clear();
    this.lease = null;
  }

  protected requestLease(readsPerSecond: number): void {
    const { group } = this.owner;
    const leader = this.node.remoteLeader(group);
    if (leader === 0 || this.engine.isEnding) return;
    this.leader = leader;
    if (this.lease?.isRunning() === false && this.lease.obstacle(0) === "version")
      this.versionAt = (this.versionAt + 1) % this.versions.length;
    const version = this.versions[this.versionAt] as string;
    const lease = this.engine.requestClientLease(group, leader, version, readsPerSecond);
    if (lease === null) return;
    this.dropLease();
    this.lease = lease;
  }
}

/**
 * A keyspace's local reads in a client or a process of a shared node.
 * docs/internals/client-leases.md has the protocol.
 *
 * A query on a key that the lease does not cover fetches the key's record from the leader's engine,
 * and runs on it here. That is a linearizable read by itself. The record's stamp then lets later
 * queries use it until the engine marks the key. Whatever the leader declines takes the regular path.
 */
export class ClientReads {
  /** How many records a leader's engine has returned. */
  fetched = 0;
  private readonly context: ClientReadsContext;
  private readonly fetches: EngineReads<Fetch>;
  private readonly shards = new Map<number, LeasedShard>();
  private code: ClientCode | null = null;

  constructor(context: ClientReadsContext) {
    this.context = context;
    this.fetches = new EngineReads({
      send: (node, request, timeoutMs) => context.engine.readRecords(node, request, timeoutMs),
      count: context.count,
      deliver: (fetches, response, spentMs) => this.deliver(fetches, response, spentMs),
    });
  }

  /** Releases all leases, and takes further ones for `code`. `null` turns local reads off. */
  bind(code: ClientCode | null): void {
    this.retain(new Set());
    this.code = code;
  }

  /** Releases the leases of all other shards. */
  retain(groups: ReadonlySet<number>): void {
    for (const [group, shard] of this.shards) {
      if (groups.has(group)) continue;
      this.shards.delete(group);
      shard.close();
    }
  }

  /** Starts a linearizable query, or returns `undefined` if it must take the regular path. */
  read(
    group: number,
    sought: LookupKey,
    argument: unknown,
    call: CallSettings,
  ): Promise<unknown> | undefined {
    const shard = this.shardOf(group);
    if (shard === undefined) return;
    const known = shard.cache.get(sought.identity);
    if (known !== undefined && shard.isCurrent(known))
      return this.context.answer(known, shard, argument, call);
    const lease = shard.miss(sought, known !== undefined);
    if (lease === null || !this.fetches.accepts(sought.encoded)) return;
    const fetch: Fetch = { shard, lease, key: known ?? keyOf(shard.owner, sought), query: null };
    const own = copyQuery(argument);
    // Any other call takes the regular path, and the fetch only serves later ones.
    const result = mayWaitForEngine(call)
      ? new Promise((resolve) => {
          fetch.query = { argument: own, call, resolve };
        })
      : undefined;
    this.fetches.add(shard.leader, group, sought.encoded, fetch);
    return result;
  }

  private shardOf(group: number): LeasedShard | undefined {
    let shard = this.shards.get(group);
    if (shard === undefined && this.code !== null) {
      shard = new LeasedShard(group, this.code, this.context);
      this.shards.set(group, shard);
    }
    return shard;
  }

  private deliver(fetches: Fetch[], response: Uint8Array | null, spentMs: number): void {
    const { context } = this;
    const items = response && new ItemReader(response);
    for (const fetch of fetches) {
      const key = items?.store(fetch) ?? null;
      const { shard, query } = fetch;
      if (query === null) continue;
      const { argument, call, resolve } = query;
      if (key === null) {
        resolve(context.forward(fetch.key.key, argument, call, spentMs));
        continue;
      }
      this.fetched++;
      try {
        resolve(context.answer(key, shard.afterFetch, argument, call));
      } catch (error) {
        resolve(Promise.reject(error));
      }
    }
  }
}

/** Walks a response of `readRecords`, whose framing the engine has checked. */
class ItemReader {
  private readonly response: Uint8Array;
  private readonly view: DataView;
  private at = 0;

  constructor(response: Uint8Array) {
    this.response = response;
    this.view = new DataView(response.buffer, response.byteOffset, response.length);
  }

  /** Caches the next item. Returns `null` if it cannot be used; the regular path then says why. */
  store(fetch: Fetch): FollowerKey | null {
    try {
      const length = this.view.getInt32(this.at, true);
      const start = this.at + 4;
      this.at = start + Math.max(length, 0);
      if (length === TOO_LARGE) fetch.shard.noteLarge(fetch);
      if (length < 0) return null;
      const record = length > RECORD_AT ? this.response.subarray(start + RECORD_AT, this.at) : null;
      return fetch.shard.store(fetch, this.view.getFloat64(start + STAMP_AT, true), record);
    } catch {
      return null;
    }
  }
}

/** Copies the key: the caller's may be mutated, or be a slice that pins a long string. */
function keyOf(owner: EntryOwner, { encoded, hash, fingerprint }: LookupKey): FollowerKey {
  const key = readKey(new Reader(encoded));
  return new FollowerKey(owner, key, keyIdentity(key), hash, fingerprint | 0, 0);
}
