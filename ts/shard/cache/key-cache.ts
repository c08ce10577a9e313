/** The cache of decoded keys: one index per shard and one eviction policy per node. */

import { getHeapStatistics } from "node:v8";
import { isShortTextKey, type Key, keyIdentity, readKey } from "../../base/codec/key.ts";
import { Reader } from "../../base/codec/reader.ts";
import { LIGHT_VALUE_BYTES_MAX } from "../../base/limits.ts";
import type { Call, Callers, Ticket } from "../commands/calls.ts";
import { type KeyIdentity, type KeyIndex, link, type Shard, unlink } from "../protocol/entry.ts";
import type { EntryImage } from "../protocol/entry-codec.ts";
import { RecentEntries } from "../protocol/recent-entries.ts";
import { type AnyCachedKey, CachedKey, type KeyHolder, NOT_FOUND_YET } from "./cached-key.ts";

/** Smaller values are not worth weighing. */
const BYTES_COUNTED_MIN = 128;
/** The number of keys examined per cleanup step. */
const TIDIED_KEYS = 256;

/** The cached keys of a shard that this node leads. */
export class KeyCache implements KeyHolder {
  /** Incremented by `clear`. Keys from earlier epochs are invalid and are removed lazily. */
  epoch = 0;
  private readonly shard: Shard;
  private readonly index: KeyIndex;
  private readonly callers: Pick<Callers, "openFrom" | "evicted">;
  /** Speeds up forwarded writes on hot keys. */
  private readonly recent = new RecentEntries();
  // A Set would slow down commands on new keys.
  private readonly keys: CachedKey[] = [];
  private readonly heap: CacheEvictor;
  /** The length of the prefix of `keys` that `tidy` has yet to examine. */
  private untidy = 0;
  /** Whether the remaining keys may include some that the shard does not own. */
  private hasOrphans = false;
  /** Whether any key was added in this epoch. */
  private hasAny = false;

  constructor(
    shard: Shard,
    index: KeyIndex,
    callers: Pick<Callers, "openFrom" | "evicted">,
    heap: CacheEvictor,
  ) {
    this.shard = shard;
    this.index = index;
    this.callers = callers;
    this.heap = heap;
  }

  /** The current instance of a key, which may have been evicted and cached again. */
  known(key: CachedKey): CachedKey {
    if (key.holder !== null && key.epoch === this.epoch) return key;
    const known = this.find(key.identity);
    if (known !== undefined) return known;
    key.invalidate();
    this.add(key);
    return key;
  }

  /** Whether no key has been added in this epoch. */
  get isEmpty(): boolean {
    return !this.hasAny;
  }

  /** All keys of the current epoch. */
  all(): CachedKey[] {
    return this.keys.filter(({ epoch }) => epoch === this.epoch);
  }

  /** Finds or adds a command's key, without loading its value. */
  get(call: Call): CachedKey {
    if (call.key !== null) return this.known(call.key as CachedKey);
    const { keyStart: start, keyEnd: end, hash } = call;
    const { bytes } = call.ticket as Ticket;
    const fingerprint = call.fingerprint | 0;
    const recent = this.recent.find(hash, fingerprint) as CachedKey | undefined;
    if (recent !== undefined && isShortTextKey(bytes, start, end, recent.key)) {
      recent.isInUse = true;
      return recent;
    }
    const found = this.read(new Reader(bytes, start), hash, fingerprint);
    // Not a second use if the key was cached for this very command before it was forwarded.
    if (found.version !== 0 || !found.isIdle) found.isInUse = true;
    this.recent.add(found, this.keys.length);
    return found;
  }

  /** Finds or adds the keys of a `shardKeys` page whose hashes are below `end`. */
  ofPage(page: Buffer | null, end: number): CachedKey[] {
    const keys: CachedKey[] = [];
    if (page === null) return keys;
    const reader = new Reader(page, 8);
    for (let left = page.readUInt32LE(4); left > 0; left--) {
      const hash = page.readUInt32LE(reader.at);
      if (hash >= end) break;
      const fingerprint = page.readInt32LE(reader.at + 4);
      reader.at += 8;
      keys.push(this.read(reader, hash, fingerprint));
    }
    return keys;
  }

  /** Finds or adds encoded keys, each prefixed by its hash and fingerprint. */
  *ofEncoded(found: Uint8Array, skips: (key: Key) => boolean): Generator<CachedKey | null, void> {
    const reader = new Reader(found);
    const words = new DataView(found.buffer, found.byteOffset, found.byteLength);
    while (reader.at < found.length) {
      const hash = words.getUint32(reader.at, true);
      const fingerprint = words.getInt32(reader.at + 4, true);
      reader.at += 8;
      const key = readKey(reader);
      yield skips(key) ? null : this.of(key, hash, fingerprint);
    }
  }

  /** Finds or adds a backup entry's key, without loading its value. */
  ofImage({ key, hash, fingerprint }: Pick<EntryImage, "key" | "hash" | "fingerprint">): CachedKey {
    return this.of(key as Key, hash, fingerprint | 0);
  }

  /** Finds or adds the key at the reader's position, without loading its value. */
  read(reader: Reader, hash: number, fingerprint: number): CachedKey {
    return this.of(readKey(reader), hash, fingerprint);
  }

  private of(key: Key, hash: number, fingerprint: number): CachedKey {
    const identity = keyIdentity(key);
    const known = this.find(identity);
    if (known !== undefined) return known;
    const added = new CachedKey(this.shard, key, identity, hash, fingerprint, 0);
    this.add(added);
    return added;
  }

  /** Adds a key that is not cached yet. */
  add(key: CachedKey): void {
    key.holder = this;
    key.epoch = this.epoch;
    this.hasAny = true;
    const isFound = this.shard.has(key);
    key.openFrom = isFound ? this.callers.openFrom(key.hash) : NOT_FOUND_YET;
    this.hasOrphans ||= !isFound && !this.shard.owns(key.hash);
    link(this.index, key);
    key.slot = this.keys.push(key) - 1;
    this.heap.add(key);
  }

  /** Adds a key that was loaded for a query, with its value's weight. */
  addQueried(key: CachedKey, bytes: number): void {
    this.add(key);
    key.isInUse = true;
    this.heap.asked(key);
    this.weigh(key, bytes);
    // Evict now: a stream of queries may never yield to the event loop.
    this.heap.trim();
  }

  /** Updates the cache weight of a key's value. */
  weigh(key: CachedKey, valueBytes: number): void {
    const { identity } = key;
    const bytes = valueBytes + (typeof identity === "string" ? identity.length : 0);
    if (key.holder === null || (bytes < BYTES_COUNTED_MIN && key.bytes === 0)) return;
    this.heap.weigh(key, bytes);
  }

  /** A command's key, if it is cached. */
  findOf(call: Call): CachedKey | undefined {
    if (call.key !== null) return this.find((call.key as CachedKey).identity);
    return this.find(
      keyIdentity(readKey(new Reader((call.ticket as Ticket).bytes, call.keyStart))),
    );
  }

  find(identity: KeyIdentity): CachedKey | undefined {
    for (let at = this.index.get(identity) ?? null; at !== null; at = at.other) {
      if (at.shard !== this.shard) continue;
      if (at.epoch === this.epoch) return at as CachedKey;
      this.drop(at as CachedKey);
      break;
    }
    return undefined;
  }

  /** Evicts an idle key. */
  drop(key: CachedKey): void {
    if (key.holder === null) return;
    this.heap.weigh(key, 0);
    key.holder = null;
    this.callers.evicted(key);
    const last = this.keys.pop() as CachedKey;
    if (last !== key) this.keys[key.slot] = last;
    last.slot = key.slot;
    this.heap.delete(key);
    unlink(this.index, key);
    this.recent.delete(key);
    key.recycle();
  }

  /** Runs `work` and also returns the keys that it added. */
  addedBy<T>(work: () => T): [T, CachedKey[]] {
    const { length } = this.keys;
    return [work(), this.keys.slice(length)];
  }

  /** Schedules cleanup after the range may have shrunk. Moved keys are already invisible. */
  moved(): void {
    this.untidy = this.keys.length;
    this.hasOrphans = false;
  }

  /** Evicts some idle keys that the shard no longer owns. Returns whether work remains. */
  tidy(count: number = TIDIED_KEYS): boolean {
    const from = Math.min(this.untidy, this.keys.length);
    this.untidy = Math.max(from - count, 0);
    // Iterate backwards, because removal swaps in the last key.
    for (let at = from - 1; at >= this.untidy; at--) {
      const key = this.keys[at] as CachedKey;
      if (this.shard.has(key)) continue;
      if (key.isIdle) this.drop(key);
      else this.hasOrphans = true;
    }
    return this.untidy > 0;
  }

  /** Finishes cleanup before the range grows, since returning keys would have stale values. */
  dropMoved(): void {
    if (this.hasOrphans) this.moved();
    this.tidy(this.untidy);
  }

  /** Invalidates the values of all idle keys. */
  invalidateValues(): void {
    if (!this.hasAny) return;
    for (const key of this.keys) if (key.isIdle) key.invalidate();
  }

  /**
   * Invalidates the whole cache, visiting only the `busy` keys. Returns the unfinished local
   * commands in call order.
   */
  clear(busy: readonly CachedKey[]): Call[] {
    const calls: Call[] = [];
    for (const key of busy) {
      for (const call of key.batch) if (call.ticket === null && !call.hasNoCaller) calls.push(call);
      for (const call of key.waiting)
        if (call.ticket === null && !call.hasNoCaller) calls.push(call);
      key.reset();
    }
    this.epoch++;
    this.hasAny = false;
    this.moved();
    this.callers.evicted();
    this.recent.clear();
    return calls.sort((a, b) => a.request - b.request);
  }
}

/** The approximate heap size of a key with a short value. */
const KEY_BYTES = 600;
/** Heap bytes per unit of cache weight (`weight.ts`). */
const VALUE_FACTOR = 2;
/** The cache's share of V8's old generation or of the shards' memory budget, whichever is lower. */
const SHARE: number = 1 / 8;
/** V8's heap limit includes up to this much for the young generation, which holds no lasting values. */
const YOUNG_BYTES_MAX: number = 96 * 1024 * 1024;
/** The number of keys examined after each expiry batch. */
const EXPIRED_SCAN_KEYS = 4_000;
/** This many keys skip probation, up to half the capacity, which saves reloading them. */
const DIRECT_KEYS = 32_768;
/** The target number of keys on probation: few enough to die in V8's young generation. */
const PROBATION_KEYS = 1_024;
/** The probation ring's size. Up to half of it may fill while keys wait for their commands. */
const PROBATION_SLOTS: number = 2 ** 14;
/** In a full cache, probation is limited to a tenth of the main set. */
const NEW_SHARE_DIVISOR = 10;
/** The size of the ghost table. A key found there may skip probation on its next use. */
const GHOST_KEYS: number = 2 ** 20;
/**
 * From this size on, the main set readmits only keys that were queried or have large values. It no
 * longer fits in the CPU caches, so a command finds a small value no faster there than in the engine.
 */
const READMITS_ALL_BELOW_KEYS = 131_072;

/**
 * The eviction policy for all cached keys on a node. In a large store most keys are used once and
 * then not for a long time, so new keys start on probation and join the main set on their second
 * use. The main set uses CLOCK eviction.
 */
export class CacheEvictor {
  /** The number of calls on local keys, except fast-path queries, which `Queries` counts. */
  calls = 0;
  /** The number of cache misses. */
  misses = 0;
  /** The capacity. */
  readonly bytesMax: number;
  private readonly directKeysMax: number;
  // Not a Set, whose iterator would pin every key added since it last advanced.
  private readonly keys: AnyCachedKey[] = [];
  private clockHand = 0;
  /** The probation ring, starting at `firstNew`. Its keys store the complement of their index. */
  private readonly probation = new Array<AnyCachedKey | null>(PROBATION_SLOTS).fill(null);
  private firstNew = 0;
  private newCount = 0;
  /** The last queried key is pinned and not counted, since more queries may be waiting for it. */
  private lastQueried: AnyCachedKey | null = null;
  /**
   * The ghost table: fingerprints of keys evicted from probation. A complemented one marks a key
   * that was queried or had a large value.
   */
  private readonly ghosts = new Int32Array(GHOST_KEYS);
  private valueBytes = 0;
  /** The largest value is not counted, or an oversized one would be reloaded for every call. */
  private heaviest: AnyCachedKey | null = null;

  /** `memory` is the shards' memory budget outside V8's heap, in bytes. */
  constructor(memory: number) {
    const limit = getHeapStatistics().heap_size_limit;
    // A low limit may come with a smaller young generation, whose size V8 does not report.
    const oldBytes = Math.max(limit - YOUNG_BYTES_MAX, limit / 4);
    this.bytesMax = SHARE * Math.min(oldBytes, memory);
    this.directKeysMax = Math.min(DIRECT_KEYS, this.bytesMax / KEY_BYTES / 2);
  }

  /** Pins a key that was loaded for a query. That query does not count as its second use. */
  asked(key: AnyCachedKey): void {
    if (this.lastQueried !== null) this.lastQueried.isInUse = false;
    this.lastQueried = key;
    this.ghosts[key.fingerprint & (GHOST_KEYS - 1)] = ~key.fingerprint;
  }

  add(key: AnyCachedKey): void {
    this.misses++;
    if (
      this.newCount === PROBATION_SLOTS ||
      this.keys.length < this.directKeysMax ||
      this.readmits(key)
    ) {
      this.promote(key);
      return;
    }
    key.place = ~((this.firstNew + this.newCount++) % PROBATION_SLOTS);
    this.probation[~key.place] = key;
  }

  delete(key: AnyCachedKey): void {
    if (key.place < 0) {
      this.probation[~key.place] = null;
      return;
    }
    const { keys } = this;
    const last = keys.pop() as AnyCachedKey;
    if (last === key) return;
    keys[key.place] = last;
    last.place = key.place;
  }

  /** Updates a key's weight. */
  weigh(key: AnyCachedKey, bytes: number): void {
    this.valueBytes += bytes - key.bytes;
    key.bytes = bytes;
    if (bytes > (this.heaviest?.bytes ?? 0)) this.heaviest = key;
    else if (bytes === 0 && key === this.heaviest) this.heaviest = null;
  }

  /** Whether values take twice the capacity, which means that many are pinned by commands. */
  get isOverfull(): boolean {
    return this.valuesTake > 2 * this.bytesMax;
  }

  /** Evicts keys until the cache fits its capacity. */
  trim(): void {
    const { keys } = this;
    while (this.newCount > PROBATION_KEYS && !this.waits()) this.endProbation();
    while (this.isFull && this.newCount * NEW_SHARE_DIVISOR > keys.length) this.endProbation();
    for (let left = 2 * keys.length; left > 0 && this.isFull; left--) {
      const key = this.next();
      if (key.isIdle && !key.isInUse && key !== this.lastQueried) key.holder?.drop(key);
      else key.isInUse = false;
    }
    while (this.isFull && this.newCount > 0) this.endProbation();
  }

  /** Evicts expired keys, examining a different part of the cache each time. */
  dropExpired(now: number): void {
    for (let left = Math.min(this.keys.length, EXPIRED_SCAN_KEYS); left > 0; left--) {
      const key = this.next();
      if (key.isIdle && key.isExpired(now)) key.holder?.drop(key);
    }
  }

  /** Whether the oldest probation key may have a command in flight, and can stay for it. */
  private waits(): boolean {
    const key = this.probation[this.firstNew] as AnyCachedKey | null;
    return (
      key !== null && (!key.isIdle || key.lastSent >= 0) && this.newCount < PROBATION_SLOTS / 2
    );
  }

  /** Promotes the oldest probation key if it was reused, and evicts it otherwise. */
  private endProbation(): void {
    const key = this.probation[this.firstNew] as AnyCachedKey | null;
    this.probation[this.firstNew] = null;
    this.firstNew = (this.firstNew + 1) % PROBATION_SLOTS;
    this.newCount--;
    if (key === null) return;
    if (key.isInUse || !key.isIdle) {
      this.promote(key);
      return;
    }
    const { fingerprint, bytes } = key;
    const slot = fingerprint & (GHOST_KEYS - 1);
    const isMarked = bytes > LIGHT_VALUE_BYTES_MAX || this.ghosts[slot] === ~fingerprint;
    this.ghosts[slot] = isMarked ? ~fingerprint : fingerprint;
    key.holder?.drop(key);
  }

  /** Whether the key was evicted from probation and is worth keeping this time. */
  private readmits({ fingerprint }: AnyCachedKey): boolean {
    const ghost = this.ghosts[fingerprint & (GHOST_KEYS - 1)];
    if (ghost === ~fingerprint) return true;
    return ghost === fingerprint && this.keys.length < READMITS_ALL_BELOW_KEYS;
  }

  private promote(key: AnyCachedKey): void {
    key.isInUse = false;
    key.place = this.keys.push(key) - 1;
  }

  private get isFull(): boolean {
    const count = this.keys.length + this.newCount;
    return count * KEY_BYTES + this.valuesTake > this.bytesMax;
  }

  private get valuesTake(): number {
    const { valueBytes, heaviest, lastQueried } = this;
    const spared =
      (heaviest?.bytes ?? 0) + (lastQueried === heaviest ? 0 : (lastQueried?.bytes ?? 0));
    return (valueBytes - spared) * VALUE_FACTOR;
  }

  private next(): AnyCachedKey {
    if (this.clockHand >= this.keys.length) this.clockHand = 0;
    return this.keys[this.clockHand++] as AnyCachedKey;
  }
}
