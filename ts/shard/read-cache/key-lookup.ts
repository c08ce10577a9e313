/** Loads and caches keys for queries, on leaders and followers. */
import { keyIdentity, Reader, readKey } from "../../base/codec/index.ts";
import { TurnBudget } from "../../base/flow/budget.ts";
import { CHUNKED_VALUE_BYTES_MIN } from "../../base/limits.ts";
import type { NativeEngine } from "../../replica/addon/engine-types.ts";
import { CachedKey } from "../cache/cached-key.ts";
import { type Committed, chunkCount, committedOf } from "../cache/committed.ts";
import type { CacheEvictor, KeyCache } from "../cache/key-cache.ts";
import type { KeyIdentity, Shard } from "../protocol/entry.ts";
import type { LookupKey } from "../protocol/hosted-shard.ts";
import { FollowerCache, type FollowerIndex, FollowerKey } from "./follower-cache.ts";

/** Chunks decoded for queries in one event-loop turn before further values have to wait. */
const DECODED_CHUNKS_PER_TURN_MAX = 10_000;
/** Size from which a follower tracks a value's changes instead of decoding it again. */
const TRACKED_BYTES_MIN: number = 4 * 1024;

/** `undefined` if the key does not exist; `null` if the lookup would have to wait. */
type Found = CachedKey | undefined | null;

type Sought = Omit<LookupKey, "key">;

/** The node-wide services that `KeyLookup` uses. */
interface KeyLookupContext {
  readonly engine: NativeEngine;
  readonly heap: CacheEvictor;
  readonly decodeLimiter: DecodeLimiter;
}

/** Finds the key of a query, and caches it if later queries can rely on it. */
export class KeyLookup {
  readonly followerCache: FollowerCache<Shard>;
  readonly turns: PendingDecodes = new Map();
  private readonly decodeLimiter: DecodeLimiter;
  private readonly shard: Shard;
  private readonly keys: KeyCache;
  private readonly engine: NativeEngine;
  private readonly heap: CacheEvictor;

  constructor(
    shard: Shard,
    keys: KeyCache,
    followed: FollowerIndex,
    { engine, heap, decodeLimiter }: KeyLookupContext,
  ) {
    this.decodeLimiter = decodeLimiter;
    this.shard = shard;
    this.keys = keys;
    this.engine = engine;
    this.heap = heap;
    this.followerCache = new FollowerCache(engine, shard.group, heap, followed);
  }

  /** Looks a key up on the leader and caches it. */
  asLeader(sought: Sought, waits: boolean): Found {
    const known = this.keys.find(sought.identity);
    if (known !== undefined) return known;
    const record = this.read(sought, waits);
    if (record === false) return null;
    const committed = committedOf(this.engine, this.shard.group, sought, record);
    if (committed.value === undefined) {
      // Misses on existing keys are counted when the key is cached.
      this.heap.misses++;
      return undefined;
    }
    const key = this.keyOf(sought, committed);
    this.keys.addQueried(key, committed.bytes);
    return key;
  }

  /** Looks a key up for a stale query on a follower, which caches only large values. */
  asFollower(sought: Sought, waits: boolean): Found {
    const { followerCache: cache } = this;
    const known = cache.get(sought.identity);
    if (known?.seen) return cache.refresh(known, waits);
    const record = this.read(sought, waits);
    if (record === false) return null;
    if (isLarge(record)) {
      return cache.refresh(cache.track(known ?? cache.add(this.followerKeyOf(sought))), waits);
    }
    this.heap.misses++;
    const committed = committedOf(this.engine, this.shard.group, sought, record);
    return committed.value === undefined ? undefined : this.keyOf(sought, committed);
  }

  /** Reads a key into a follower's cache, even if it is absent. Returns `null` instead of waiting. */
  asLeaseHolder(sought: Sought): FollowerKey<Shard> | null {
    const { followerCache: cache } = this;
    const known = cache.get(sought.identity);
    if (known?.seen) return cache.refresh(known, false) ?? null;
    const record = this.read(sought, false);
    if (record === false) return null;
    const key = known ?? cache.add(this.followerKeyOf(sought));
    if (isLarge(record)) return cache.refresh(cache.track(key), false) ?? null;
    // Misses on new keys are counted when the key is cached.
    if (known !== undefined) this.heap.misses++;
    return cache.store(key, committedOf(this.engine, this.shard.group, sought, record));
  }

  private read({ encoded, identity }: Sought, waits: boolean): Uint8Array | null | false {
    const { engine, shard, decodeLimiter, turns } = this;
    if (waits) return engine.findRecord(shard.group, encoded);
    if (turns.has(identity)) return false;
    const record = engine.tryFindRecord(shard.group, encoded, true);
    if (!record || record.length < CHUNKED_VALUE_BYTES_MIN) return record;
    return decodeLimiter.admits(chunkCount(record), identity, turns) && record;
  }

  private keyOf({ encoded, hash, fingerprint }: Sought, committed: Committed): CachedKey {
    // Copy the key: the caller's may be mutated, or be a slice that pins a long string.
    const key = readKey(new Reader(encoded));
    const found = new CachedKey(this.shard, key, keyIdentity(key), hash, fingerprint | 0, 0);
    found.adopt(committed);
    return found;
  }

  private followerKeyOf({ encoded, hash, fingerprint }: Sought): FollowerKey<Shard> {
    const key = readKey(new Reader(encoded));
    return new FollowerKey(this.shard, key, keyIdentity(key), hash, fingerprint | 0, 0);
  }
}

function isLarge(record: Uint8Array | null): boolean {
  return record !== null && record.length >= TRACKED_BYTES_MIN;
}

/** A key that waits to be decoded. */
interface QueuedDecode {
  readonly chunks: number;
  begin(): void;
}

/** The promises on which queries wait for a shard's queued keys. */
export type PendingDecodes = Map<KeyIdentity, Promise<undefined>>;

/**
 * Limits how many large Maps a node decodes for queries per turn. If they do not all fit in the
 * cache, every query would decode one and block the event loop. Excess keys are queued, and all
 * queries on one key share a decode.
 */
export class DecodeLimiter {
  private readonly queue: QueuedDecode[] = [];
  /** The chunks decoded in this turn. */
  private readonly chunks = new TurnBudget(DECODED_CHUNKS_PER_TURN_MAX, () => this.resume());

  /** Whether a value may be decoded now. If not, its key stays in `turns` until it may. */
  admits(chunks: number, identity: KeyIdentity, turns: PendingDecodes): boolean {
    if (chunks === 0) return true;
    if (!this.chunks.isExhausted) {
      this.chunks.spend(chunks);
      return true;
    }
    const turn = new Promise<void>((begin) => this.queue.push({ chunks, begin }));
    turns.set(
      identity,
      turn.then(() => void turns.delete(identity)),
    );
    return false;
  }

  private resume(): void {
    while (!this.chunks.isExhausted && this.queue.length > 0) {
      const { chunks, begin } = this.queue.shift() as QueuedDecode;
      this.chunks.spend(chunks);
      begin();
    }
  }
}
