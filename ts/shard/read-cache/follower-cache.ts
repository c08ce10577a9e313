/** The decoded values that a follower or a client keeps for queries. */
import type { NativeEngine, TrackedRecord } from "../../replica/addon/engine-types.ts";
import { type AnyCachedKey, CachedKey, type KeyHolder } from "../cache/cached-key.ts";
import { applyPatch, type Committed, committedOf } from "../cache/committed.ts";
import type { CacheEvictor } from "../cache/key-cache.ts";
import type { EntryOwner, KeyIdentity } from "../protocol/entry.ts";

/** Answers linearizable queries on a shard's cached keys, under a read lease. */
export interface LeaseHolder {
  /** Whether the key's cached value is its latest committed one. */
  isCurrent(key: FollowerKey): boolean;
  /** Runs a query on a current key. A `NOT_YET` refusal means that the leader must answer. */
  answer(key: FollowerKey, argument: unknown): unknown;
}

/** A key as a follower has read it. Commands never run on it. Its value may be absent. */
export class FollowerKey<Owner extends EntryOwner = EntryOwner> extends CachedKey<Owner> {
  /** Set once the key has been read under a lease. */
  reader: LeaseHolder | null = null;
  /** The replica's applied position just before that read (`ReadLease.stamp`). */
  stamp = 0;
  /** For a large value, the engine's record as of the last refresh. */
  seen: TrackedRecord | null = null;
}

/** The keys of a keyspace that this node has read under a lease, so that a query needs no hash. */
export type FollowerIndex = Map<KeyIdentity, FollowerKey>;

type Engine = Pick<NativeEngine, "trackRecord" | "refreshRecord" | "findChunks">;

/**
 * Caches a shard's values on a follower or a client. These keys share the node's cache capacity.
 *
 * A follower's runtime is not notified of changes, so a cached value proves nothing by itself. A
 * linearizable query checks its stamp against the read lease. A large value is also tracked in the
 * engine, since decoding it takes milliseconds: a refresh keeps it if it is unchanged, and applies
 * only the changed chunks of a chunked value. Stale queries use only the tracked values.
 */
export class FollowerCache<Owner extends EntryOwner = EntryOwner> implements KeyHolder {
  private readonly engine: Engine;
  private readonly group: number;
  private readonly heap: CacheEvictor;
  private readonly index: FollowerIndex;
  private readonly keys = new Map<KeyIdentity, FollowerKey<Owner>>();

  constructor(engine: Engine, group: number, heap: CacheEvictor, index: FollowerIndex) {
    this.engine = engine;
    this.group = group;
    this.heap = heap;
    this.index = index;
  }

  get(identity: KeyIdentity): FollowerKey<Owner> | undefined {
    return this.keys.get(identity);
  }

  /** Adds a new key, without its value. */
  add(key: FollowerKey<Owner>): FollowerKey<Owner> {
    this.keys.set(key.identity, key);
    key.holder = this;
    this.heap.add(key);
    this.heap.asked(key);
    return key;
  }

  /** Starts to track a key whose value is large. */
  track(key: FollowerKey<Owner>): FollowerKey<Owner> {
    key.seen = this.engine.trackRecord(key.encoded);
    key.invalidate();
    return key;
  }

  /** Refreshes a tracked key. Returns `undefined` if it was deleted, `null` if that would block. */
  refresh(key: FollowerKey<Owner>, waits: boolean): FollowerKey<Owner> | undefined | null {
    const { engine, group } = this;
    const seen = key.seen as TrackedRecord;
    const updates = engine.refreshRecord(group, seen, waits);
    if (updates === false) return null;
    key.isInUse = true;
    if (updates === true && key.isFresh) return key;
    const { chunked } = key;
    // Invalidate first, in case decoding throws.
    key.invalidate();
    const changed = chunked && updates && updates !== true ? applyPatch(chunked, updates) : null;
    const committed = changed ?? committedOf(engine, group, key, seen.record());
    if (committed.value === undefined) return void this.drop(key);
    return this.store(key, committed);
  }

  /** Replaces a key's value. */
  store(key: FollowerKey<Owner>, committed: Committed): FollowerKey<Owner> {
    key.adopt(committed);
    key.isInUse = true;
    this.weigh(key, committed.bytes);
    // Evict now: a stream of queries may never yield to the event loop.
    this.heap.trim();
    return key;
  }

  /** Lets later queries find a key whose value `reader` has validated at `stamp`. */
  publish(key: FollowerKey<Owner>, reader: LeaseHolder, stamp: number): void {
    key.reader = reader;
    key.stamp = stamp;
    if (key.holder !== null) this.index.set(key.identity, key);
  }

  weigh(key: AnyCachedKey, valueBytes: number): void {
    const { identity } = key;
    this.heap.weigh(key, valueBytes + (typeof identity === "string" ? identity.length : 0));
  }

  drop(key: AnyCachedKey): void {
    const { identity } = key;
    this.keys.get(identity)?.seen?.forget();
    this.keys.delete(identity);
    // After a transfer, the index may have the key of its new shard.
    if (this.index.get(identity) === key) this.index.delete(identity);
    this.heap.weigh(key, 0);
    this.heap.delete(key);
    key.holder = null;
  }

  clear(): void {
    for (const key of this.keys.values()) this.drop(key);
  }
}
