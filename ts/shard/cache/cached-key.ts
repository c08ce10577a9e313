/** A cached key, and how its value is loaded, saved and rolled back. */

import { largeMapsEncoded } from "../../base/codec/encoder.ts";
import { writeIdentity } from "../../base/codec/key.ts";
import { TAG } from "../../base/codec/tags.ts";
import { decodeValue, encodeToScratch, isPrimitive } from "../../base/codec/value.ts";
import { copyBytes, hasBytes, Writer } from "../../base/codec/writer.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import { LIGHT_VALUE_BYTES_MAX } from "../../base/limits.ts";
import type { NativeEngine } from "../../replica/addon/engine-types.ts";
import type { Call } from "../commands/calls.ts";
import { AwaitedRetries } from "../commands/ordering.ts";
import type { Change } from "../format/entry.ts";
import type { Alarm, Alarms } from "../module/alarms.ts";
import type { EntryOwner, Shard } from "../protocol/entry.ts";
import { copyCheck } from "./checked-values.ts";
import {
  type Committed,
  type CommittedKey,
  committedOf,
  itemsIn,
  MISSING,
  readCommitted,
} from "./committed.ts";
import { KeyWithExtras } from "./key-extras.ts";
import { decodedWeight } from "./weight.ts";

/** Bytes, excluding the value, at which a per-key batch accepts no more commands. */
const KEY_BATCH_FULL_BYTES: number = 1024 * 1024;
/** Failed commands that close a per-key batch. A failure costs as much as ten successes. */
export const KEY_BATCH_FAILURES_MAX = 64;
/** Failures allowed per millisecond of commit latency, if that exceeds `KEY_BATCH_FAILURES_MAX`. */
export const KEY_BATCH_FAILURES_PER_MS = 16;

/**
 * An `openFrom` value: the key was not visible to callers when it was cached, so requests forwarded
 * since then are not recorded on it.
 */
export const NOT_FOUND_YET = -1;

/**
 * A key's position in the write path. Commands run only while it is `idle` or `open`. Otherwise
 * they wait on the key, in order, until the component named below makes it `idle` again.
 */
export type KeyState =
  /** No batch has started. */
  | "idle"
  /** Its batch accepts commands until `KeyQueues` flushes. */
  | "open"
  /** Its batch is complete and waits for `KeyQueues` to flush. */
  | "sealed"
  /** Its batch is in a log entry that has not been applied yet (`InFlightEntries`). */
  | "proposed"
  /** Its committed value is being read (`AsyncLoader`). */
  | "loading"
  /** It waits for capacity in the heap or the log (`Admission`). */
  | "throttled"
  /** It waits for event-loop time (`DeferredKeys`). */
  | "deferred"
  /** A transaction holds it (`KeyLocks`). */
  | "held"
  /** A transaction may be changing it, so reads wait too. Its value is not loaded. */
  | "locked";

/** A cache that owns keys. */
export interface KeyHolder {
  /** Evicts an idle key. */
  drop(key: AnyCachedKey): void;
  /** Updates the cache weight of a key's value. */
  weigh(key: AnyCachedKey, valueBytes: number): void;
}

/** A cached key of a local shard or of a client. */
export type AnyCachedKey = CachedKey<EntryOwner>;

// Shared, because per-key empty arrays would be promoted and then become garbage.
const NO_CALLS: Call[] = [];

/** Appends a call, allocating the array on first use. */
function added(calls: Call[], call: Call): Call[] {
  if (calls.length === 0) return [call];
  calls.push(call);
  return calls;
}

/** Replaces an object that has been encoded, so that the original can be collected. */
const ENCODED: object = Object.freeze({});

const writer = new Writer(256);

/**
 * A key's decoded value, its batch of executed but uncommitted commands, and its queue of waiting
 * commands. The engine holds the committed value, so this state can be discarded at any time.
 */
export class CachedKey<Owner extends EntryOwner = Shard> extends KeyWithExtras<Owner> {
  // The fields that queries read are adjacent, for CPU cache locality.
  /** Whether `value` is current. If not, it must be decoded again. */
  isFresh = false;
  /** The CLOCK reference bit. */
  isInUse = false;
  /** The batch's first, and usually only, command. */
  first: Call | null = null;
  private calls: Call[] = NO_CALLS;
  /** The committed expiry time in Unix milliseconds, or 0 for none. */
  ends = 0;
  /** The expiry time after the batch. */
  endsAfter = 0;
  /** The owning cache, or `null` if the key is not cached. */
  holder: KeyHolder | null = null;
  /** The key's indexes in the `CacheEvictor` and in its holder. */
  place = 0;
  slot = 0;
  /** This node's requests below this number may be forwarded commands on this key. */
  openFrom = 0;
  /** The last request forwarded since the key was cached. */
  lastSent = -1;
  /** The last request that took the local fast path. */
  lastLocal = -1;
  /** The cache weight (`weight.ts`). */
  bytes = 0;
  /** The load reported by the batch's commands. */
  load = 0;
  /** The approximate size of the batch's results and hook images. */
  extraBytes = 0;
  /** Whether the batch may have changed the value. */
  isChanged = false;
  /** Whether the previous batch had several commands. */
  isHot = false;
  state: KeyState = "idle";
  /** If `null`, a rollback returns to the start of the batch. */
  savepoint: Savepoint | null = null;
  /** Commands queued for the next batch. */
  waiting: Call[] = NO_CALLS;

  /** The commands that ran since the key was last committed. */
  get batch(): readonly Call[] {
    return this.calls;
  }

  /** The batch's last command. */
  get last(): Call | null {
    return this.calls.at(-1) ?? null;
  }

  /** The number of commands in the batch. */
  get count(): number {
    return this.calls.length;
  }

  /** The encoded key, in a shared buffer that is valid until the next key is encoded. */
  get encoded(): Uint8Array {
    writer.reset();
    writeIdentity(writer, this.identity);
    // Passing a view to the engine costs a tenth of passing a new small array.
    return writer.bytes.subarray(0, writer.length);
  }

  /** Whether no command is running, queued or in flight. */
  get isIdle(): boolean {
    return this.first === null && this.waiting.length === 0 && this.state === "idle";
  }

  /** Whether a command may run now. */
  get isReady(): boolean {
    return this.state === "idle" || this.state === "open";
  }

  /** Completes the open batch, if there is one: later commands wait for its commit. */
  seal(): void {
    if (this.state === "open") this.state = "sealed";
  }

  /** Whether the batch has reached its size limit. */
  get isFull(): boolean {
    return this.extraBytes > KEY_BATCH_FULL_BYTES || this.count >= this.countMax;
  }

  /**
   * Whether the batch has reached its cap on failures. Throwing is slow, so a burst of failures
   * would block the event loop. The cap rises with commit latency, so that such a burst does not
   * mostly wait for commits.
   */
  hasTooManyFailures(commitMs: number): boolean {
    const { failures } = this;
    return failures >= KEY_BATCH_FAILURES_MAX && failures >= commitMs * KEY_BATCH_FAILURES_PER_MS;
  }

  /** Whether the value that the next command would see has expired. */
  isExpired(now: number): boolean {
    return this.endsAfter !== 0 && this.endsAfter <= now;
  }

  /** Whether the committed TTL has run out, but an earlier command or query is about to replace it. */
  isBeingRenewed(now: number): boolean {
    if (this.ends === 0 || this.ends > now || this.isExpiring) return false;
    return this.ttlExtension !== null || !this.isExpired(now);
  }

  /** Whether an expiry or alarm must precede the next command. */
  isDue(now: number): boolean {
    return this.isExpired(now) || (this.alarmsAfter !== null && this.dueAlarm(now) !== null);
  }

  /** The alarm to fire now. Alarms at or after the expiry time are deleted with the value. */
  dueAlarm(now: number): Alarm | null {
    const { alarmsAfter, endsAfter, overtaken } = this;
    const alarm = alarmsAfter?.find(({ name }) => !overtaken?.passed?.has(name));
    if (alarm === undefined || alarm.at > now) return null;
    return endsAfter === 0 || alarm.at < endsAfter ? alarm : null;
  }

  /** The batch's effect on the key. */
  get change(): Exclude<Change, "part"> {
    if (this.isExpiring) return "expire";
    if (!this.isChanged) {
      if (this.ends === this.endsAfter) return "keep";
      // With alarms, the expiry time is stored inside the value.
      return this.alarmsAfter === null ? "renew" : "set";
    }
    if (this.value !== undefined) return "set";
    return this.version === 0 ? "keep" : "delete";
  }

  /** Adopts the committed state. */
  adopt({ value, size, version, ends, alarms, chunked }: Committed): void {
    this.value = value;
    this.size = size;
    this.version = version;
    this.ends = ends;
    this.endsAfter = ends;
    this.alarms = alarms;
    this.alarmsAfter = alarms;
    this.chunked = chunked;
    this.isFresh = true;
  }

  /** Rebuilds the value from saved state. Returns `false` if it must be read from the engine. */
  rebuild(): boolean {
    const { chunked, savepoint } = this;
    if (chunked !== null) {
      this.value = chunked.revert();
      this.size = chunked.size;
    } else if (savepoint?.hasValue) {
      this.value = savepoint.decode();
      this.size = savepoint.size;
      // A rollback to the start of the batch can read from the engine instead.
      if (savepoint.at === 0 && !savepoint.isSmall) this.savepoint = null;
    } else {
      return false;
    }
    this.isFresh = true;
    return true;
  }

  /** Saves the batch's progress, keeping the previously saved value. */
  saveProgress(): Savepoint {
    this.savepoint ??= new Savepoint();
    this.savepoint.note(this);
    return this.savepoint;
  }

  /** Saves the batch's progress and the current value. Throws if it cannot be encoded. */
  capture(): void {
    // Already saved, and a failed command may have mutated the object since.
    if (!this.isFresh) return;
    const { chunked, value, size, count } = this;
    if (chunked?.capture(value, size) === true) {
      this.value = chunked.root;
      this.saveProgress().drop();
      return;
    }
    const savepoint = this.savepoint ?? Savepoint.take();
    if (savepoint.at !== count || !savepoint.hasValue) savepoint.save(value);
    this.chunked = null;
    this.savepoint = savepoint;
    this.saveProgress();
    if (!isPrimitive(value)) this.value = ENCODED;
    this.isFresh = false;
  }

  /** Estimates the value's size in the log. */
  measure(): number {
    const { value } = this;
    if (typeof value === "string") return value.length;
    if (isPrimitive(value)) return 0;
    try {
      this.capture();
    } catch {
      // The encoding error is reported when the batch is written.
      return 0;
    }
    return this.chunked?.bytesChanged ?? this.savepoint?.encoded.length ?? 0;
  }

  /** Rolls back to the savepoint and returns the commands executed since. */
  rollBack(): readonly Call[] {
    const { ends, alarms, savepoint } = this;
    const beginning = { at: 0, load: 0, isChanged: false, endsAfter: ends, alarmsAfter: alarms };
    const { at, load, isChanged, endsAfter, alarmsAfter } = savepoint ?? beginning;
    this.load = load;
    this.isChanged = isChanged;
    this.endsAfter = endsAfter;
    this.alarmsAfter = alarmsAfter;
    this.isFresh = false;
    // Keep the index: these commands are added again immediately.
    if (at > 0) return this.calls.splice(at);
    const { batch } = this;
    this.empty();
    this.hasHookEvents = false;
    return batch;
  }

  /** Requeues the batch ahead of the waiting commands, and halves the batch size limit. */
  bisect(): void {
    this.countMax = this.count >> 1;
    this.invalidate();
    this.waiting = [...this.rollBack(), ...this.waiting];
  }

  /** Invalidates the cached value, which may differ from the committed one. */
  invalidate(): void {
    this.isFresh = false;
    this.chunked = null;
    this.savepoint = null;
    this.hookView = null;
    this.former = null;
  }

  /** Releases a value that has no uncommitted changes. */
  unload(): void {
    this.invalidate();
    this.value = undefined;
    this.holder?.weigh(this, 0);
  }

  /** Passes the savepoint of an evicted key on to another. */
  recycle(): void {
    if (!this.isIdle) return;
    this.savepoint?.recycle();
    this.savepoint = null;
  }

  /** Applies a committed expiry. */
  markDeleted(): void {
    this.invalidate();
    this.adopt(MISSING);
  }

  /** Discards the batch and the queue. */
  reset(): void {
    this.takeWaiting();
    this.begin();
    this.overtaken = null;
    this.ttlExtension = null;
    this.invalidate();
  }

  /** Records a rejected command. Its sender's later commands are rejected until it is retried. */
  reject(call: Call): void {
    this.awaited ??= new AwaitedRetries();
    this.awaited.add(call);
  }

  /** Whether a command must be rejected because an earlier retry is outstanding. */
  isEarly(call: Call): boolean {
    if (this.awaited === null) return false;
    const isEarly = this.awaited.isBehind(call);
    if (this.awaited.isEmpty) this.awaited = null;
    return isEarly;
  }

  /** Adds an executed command to the batch. */
  add(call: Call): void {
    this.first ??= call;
    this.calls = added(this.calls, call);
    this.index?.add(call);
  }

  private empty(): void {
    this.first = null;
    this.calls = NO_CALLS;
    this.index = null;
  }

  /** Queues a command for the next batch. */
  wait(call: Call): void {
    this.waiting = added(this.waiting, call);
  }

  /** Queues the commands from index `from` on. */
  waitFrom(calls: readonly Call[], from: number): void {
    const rest = calls.slice(from);
    this.waiting = this.waiting.length === 0 ? rest : this.waiting.concat(rest);
  }

  /** Empties the queue and returns its commands. */
  takeWaiting(): readonly Call[] {
    const { waiting } = this;
    this.waiting = NO_CALLS;
    return waiting;
  }

  /** Stores a command's new value. */
  set(value: unknown, size: number): void {
    this.value = value;
    this.size = size;
    this.isChanged = true;
  }

  /**
   * Records the version of an accepted batch. The queries' copy of a chunked value is patched, to
   * avoid decoding it in full during every batch.
   */
  accepted(version: number): void {
    const { chunked, former, size, endsAfter: ends } = this;
    // That copy may have been read after the engine applied the batch.
    const follower = chunked !== null && former?.version === this.version ? former.chunked : null;
    chunked?.committed(follower);
    if (!this.hasHookEvents && version !== this.version) this.hookView = null;
    this.former = former && follower && { ...former, value: follower.root, size, ends, version };
    this.version = version;
  }

  /** The weight of a chunked value and all its copies, or `null` if it is not chunked. */
  get chunkedBytes(): number | null {
    const { chunked } = this;
    return (
      chunked && chunked.bytes * (1 + Number(this.former !== null) + Number(this.hookView !== null))
    );
  }

  /** Starts a new batch. */
  begin(): void {
    this.resetBatchExtras(this.first !== null);
    this.isHot = this.calls.length > 1;
    this.empty();
    this.load = 0;
    this.extraBytes = 0;
    this.isChanged = false;
    this.state = "idle";
    this.ends = this.endsAfter;
    // Only objects are saved with every batch. For a primitive, the savepoint is out of date.
    if (this.savepoint?.hasValue && !isPrimitive(this.value)) this.saveProgress().committed();
    else this.savepoint = null;
  }
}

/** A key's state partway through a batch, excluding its value. */
export interface BatchProgress {
  readonly count: number;
  readonly size: number;
  readonly load: number;
  readonly isChanged: boolean;
  readonly endsAfter: number;
  readonly alarmsAfter: Alarms | null;
}

const NO_BYTES = new Uint8Array(0);
/** Values up to this size are kept both encoded and decoded, with spare bytes to grow. */
const SMALL_BYTES_MAX: number = 16 * 1024;
const SPARE_BYTES = 32;
/** The savepoints of evicted keys that a process keeps for reuse. */
const RECYCLED_SAVEPOINTS_MAX = 1024;

const recycled: Savepoint[] = [];

/**
 * A key's encoded state partway through a batch, restored when a later command fails. The value is
 * also decoded from here, so the key never shares an object that the application may have kept.
 * Comparing the bytes detects unchanged objects, which then need not be written.
 *
 * A key reuses its savepoint. One allocated per command would reach V8's old generation and cost
 * more to collect than the command costs to run. A new key reuses that of an evicted one, because
 * allocating a buffer takes longer than loading a small value.
 */
export class Savepoint {
  /** The number of commands in the batch that the savepoint covers. */
  at = 0;
  size = 0;
  load = 0;
  isChanged = false;
  endsAfter = 0;
  alarmsAfter: Alarms | null = null;
  /** The encoded value. Overwritten by the next save. */
  encoded: Uint8Array = NO_BYTES;
  /** Whether chunking is worth trying: the value has a large Map and no shared references. */
  mayBeChunked = false;
  /** The backing buffer of `encoded`. */
  private buffer: Uint8Array = NO_BYTES;
  /** The committed size if `encoded` is known to be the committed value; otherwise negative. */
  private sizeCommitted = -1;

  /** Returns a savepoint without a value. */
  static take(): Savepoint {
    return recycled.pop() ?? new Savepoint();
  }

  /** Offers it to `take`. Its key must not use it again. */
  recycle(): void {
    if (this.buffer.length > LIGHT_VALUE_BYTES_MAX || recycled.length === RECYCLED_SAVEPOINTS_MAX)
      return;
    this.sizeCommitted = -1;
    this.encoded = NO_BYTES;
    recycled.push(this);
  }

  /** If false, the value is in the key's `ChunkedValue` or in the engine. */
  get hasValue(): boolean {
    return this.encoded !== NO_BYTES;
  }

  /** Whether it is cheap to keep the bytes beside the decoded value. */
  get isSmall(): boolean {
    return this.encoded.length <= SMALL_BYTES_MAX;
  }

  /** Whether value and size equal the committed ones. */
  get isCommitted(): boolean {
    return this.size === this.sizeCommitted;
  }

  /** Marks the saved state as committed. */
  committed(): void {
    this.sizeCommitted = this.size;
  }

  decode(): unknown {
    const value = decodeValue(this.encoded);
    if (!isPrimitive(value)) copyCheck(this, value as object);
    return value;
  }

  /** Saves a value. If it cannot be encoded, throws and keeps the previous value. */
  save(value: unknown): void {
    const largeMaps = largeMapsEncoded();
    const written = encodeToScratch(value);
    copyCheck(value, this);
    this.mayBeChunked = largeMapsEncoded() > largeMaps && written.bytes[0] !== TAG.referencesFollow;
    if (this.sizeCommitted >= 0 && hasBytes(written, this.encoded)) return;
    const { bytes, length } = written;
    this.sizeCommitted = -1;
    if (length !== this.encoded.length) this.resize(length);
    copyBytes(bytes, length, this.encoded, 0);
  }

  private resize(length: number): void {
    // The cache weighs the value, not the buffer, so a recycled one must not be much larger.
    const capacityMax = (this.hasValue ? SMALL_BYTES_MAX : 2 * length) + SPARE_BYTES;
    if (length > this.buffer.length || this.buffer.length > capacityMax) {
      const spare = this.hasValue && length <= SMALL_BYTES_MAX ? SPARE_BYTES : 0;
      this.buffer = new Uint8Array(length + spare);
    }
    this.encoded = length === this.buffer.length ? this.buffer : this.buffer.subarray(0, length);
  }

  /** Releases the saved value. */
  drop(): void {
    this.sizeCommitted = -1;
    this.buffer = NO_BYTES;
    this.encoded = NO_BYTES;
  }

  /** Saves the batch's progress. */
  note({ count, size, load, isChanged, endsAfter, alarmsAfter }: BatchProgress): void {
    this.at = count;
    this.size = size;
    this.load = load;
    this.isChanged = isChanged;
    this.endsAfter = endsAfter;
    this.alarmsAfter = alarmsAfter;
  }
}

/** The dependencies of `ValueLoader`. */
interface ValueLoaderContext {
  readonly engine: Pick<NativeEngine, "findRecord" | "tryFindRecord" | "findChunks">;
  readonly group: number;
  setWeight(key: CachedKey, bytes: number): void;
}

/** Loads a cached key's value synchronously, from its savepoint or from the engine. */
export class ValueLoader {
  private readonly context: ValueLoaderContext;

  constructor(context: ValueLoaderContext) {
    this.context = context;
  }

  /** Loads the key's value if necessary. */
  refresh(key: CachedKey): CachedKey {
    if (!key.isFresh && !this.rebuild(key)) this.found(key, this.read(key));
    return key;
  }

  /** Rebuilds the value from saved state. Returns `false` if it must be read from the engine. */
  rebuild(key: CachedKey): boolean {
    const [before, bytes] = [decodedWeight(), key.savepoint?.encoded.length ?? 0];
    if (!key.rebuild()) return false;
    this.context.setWeight(key, key.chunked?.bytes ?? bytes + decodedWeight() - before);
    return true;
  }

  /** Stores a value that was read from the engine. */
  found(key: CachedKey, committed: Committed): void {
    const { version } = key;
    key.adopt(committed);
    // If a put has changed the key since the batch began, the shard must refuse the batch.
    if (key.first !== null) key.version = version;
    this.context.setWeight(key, committed.bytes);
  }

  /** The key's committed state, even while it has an uncommitted batch. */
  committedKey(key: CachedKey): CommittedKey {
    if (key.first === null) return this.refresh(key);
    key.former ??= this.read(key);
    const { value, size, ends } = key.former;
    return { key: key.key, value, size, ends };
  }

  /** Reads from the engine, which may block on the disk. */
  read({ encoded }: CachedKey): Committed {
    const { engine, group } = this.context;
    return readCommitted(engine, group, encoded);
  }
}

const LENGTH_BYTES = 4;

const keyList = new Writer();

/** The dependencies of `AsyncLoader`. */
export interface AsyncLoaderContext {
  readonly engine: Pick<NativeEngine, "tryFindRecord" | "findRecords" | "findChunks">;
  readonly group: number;
  /** Delivers loaded values. If they are large, `committed` covers only a prefix of `keys`. */
  found(keys: readonly CachedKey[], committed: readonly Committed[]): void;
  failed(error: unknown): void;
}

/**
 * Loads values without blocking when they are on disk or the engine is applying to the shard. Only
 * the commands on those keys wait.
 */
export class AsyncLoader {
  private readonly context: AsyncLoaderContext;
  private keys: CachedKey[] = [];
  private inFlight: CachedKey[][] = [];
  /** Incremented on reset to invalidate pending reads. */
  private epoch = 0;

  constructor(context: AsyncLoaderContext) {
    this.context = context;
  }

  get isIdle(): boolean {
    return this.inFlight.length === 0 && this.keys.length === 0;
  }

  /** The keys being loaded. */
  get loading(): CachedKey[] {
    return [...this.inFlight.flat(), ...this.keys];
  }

  /** Returns a key's committed state, or `null` after scheduling an asynchronous read. */
  find(key: CachedKey): Committed | null {
    const { engine, group } = this.context;
    // Once one read would block, the following ones probably would too, so they are not tried.
    if (this.keys.length === 0) {
      const record = engine.tryFindRecord(group, key.encoded);
      if (record !== false) return committedOf(engine, group, key, record);
      queueMicrotask(() => void this.read());
    }
    key.state = "loading";
    this.keys.push(key);
    return null;
  }

  /** Whether a non-blocking read shows that the key does not exist. */
  isGone(key: CachedKey): boolean {
    const { engine, group } = this.context;
    return engine.tryFindRecord(group, key.encoded) === null;
  }

  clear(): void {
    this.keys = [];
    this.inFlight = [];
    this.epoch++;
  }

  private async read(): Promise<void> {
    const { keys, epoch, context } = this;
    if (keys.length === 0) return;
    this.keys = [];
    this.inFlight.push(keys);
    keyList.reset();
    for (const { identity } of keys) {
      const start = keyList.length;
      keyList.reserve(LENGTH_BYTES);
      keyList.length += LENGTH_BYTES;
      writeIdentity(keyList, identity);
      keyList.text.writeUInt32LE(keyList.length - start - LENGTH_BYTES, start);
    }
    const { engine, group } = context;
    try {
      const found = await engine.findRecords(group, keyList.copy());
      if (epoch !== this.epoch) return;
      const startedAt = performance.now();
      this.inFlight.splice(this.inFlight.indexOf(keys), 1);
      const committed = itemsIn(found).map((record, at) =>
        committedOf(engine, group, keys[at] as CachedKey, record),
      );
      context.found(keys, committed);
      scheduler.servedMs += performance.now() - startedAt;
    } catch (error) {
      if (epoch === this.epoch) context.failed(error);
    }
  }
}
