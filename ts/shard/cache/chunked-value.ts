/** Stores values with large Maps entry by entry. */

import {
  ChunkedEncoding,
  type MapLocation,
  readEntry,
  readRest,
} from "../../base/codec/chunked.ts";
import { isObject } from "../../base/codec/loan.ts";
import { detachString } from "../../base/codec/text.ts";
import { decodeValue } from "../../base/codec/value.ts";
import { hasBytes, Writer } from "../../base/codec/writer.ts";
import { CHUNKED_MAP_ENTRIES_MIN, WRITER_BYTES_MAX } from "../../base/limits.ts";
import type { ValueChunk } from "../format/entry.ts";
import { forgetCheck } from "./checked-values.ts";
import { WatchedMap } from "./watched-map.ts";
import { decodedWeight } from "./weight.ts";

/** Chunked Maps per value. A value with more is stored whole. */
const CHUNKED_MAPS_MAX = 1_000;
/** Size of a value's unchunked remainder above which Maps that have grown are chunked too. */
const CHUNKED_REMAINDER_BYTES_MAX: number = 16 * 1024;

/** The range of chunk numbers for each Map's entries, and for each segment between Maps. */
const NUMBERS = 2 ** 32;

/** The base weight of an entry. Only heavier chunks are tracked individually. */
const ENTRY_BYTES = 64;

/** An upper bound on a stored chunk's number and length. */
const CHUNK_HEADER_BYTES = 16;

/** A backup, split or merge holds the whole value in one buffer, together with other keys. */
const STORED_BYTES_MAX: number = (WRITER_BYTES_MAX / 16) * 15;

/** This many captures cost about as much as one more throw. */
const CAPTURES_AFTER_FAILURE = 8;

const scratch = new Writer(16 * 1024);

/** Splits a value into chunks. Returns `null` if it is better stored whole. */
export function chunksOf(value: unknown): ValueChunk[] | null {
  const encoding = new ChunkedEncoding();
  scratch.reset();
  const places = encoding.writeRest(scratch, value, isLarge);
  if (places.length === 0) return null;
  if (places.length > CHUNKED_MAPS_MAX) return null;
  const rest = scratch.copy();
  const chunks: ValueChunk[] = [];
  let from = 0;
  for (const [at, place] of places.entries()) {
    chunks.push([numberOfRest(at), rest.subarray(from, place.at)]);
    from = place.at;
    let entry = 0;
    for (const [key, content] of place.map) {
      scratch.reset();
      encoding.writeEntry(scratch, key, content, place.depth);
      chunks.push([numberOfEntry(at, entry++), scratch.copy()]);
    }
  }
  chunks.push([numberOfRest(places.length), rest.subarray(from)]);
  return encoding.hasReferences ? null : chunks;
}

function isLarge(map: Map<unknown, unknown>): boolean {
  if (map.size < CHUNKED_MAP_ENTRIES_MIN) return false;
  for (const key of map.keys()) if (isObject(key)) return false;
  return true;
}

/** An entry of a Map that was touched. */
interface Touched {
  readonly key: unknown;
  readonly value: unknown;
  /** The entry's old and new number; `undefined` if absent. */
  readonly before: number | undefined;
  readonly number: number | undefined;
  /** The encoded key and value, unless deleted. */
  readonly content: Uint8Array | null;
  /** Whether it is unchanged. Commands only read most of the objects that they access. */
  readonly isSame: boolean;
}

/** Encodes a Map's touched entries. Returns `null` if the Map can no longer be chunked. */
function touchedIn(
  encoding: ChunkedEncoding,
  { map, depth }: MapLocation,
  former: Former,
): Touched[] | null {
  const { touched, numbers, next, hasObjectKeys } = WatchedMap.trackingOf(map as WatchedMap);
  if (hasObjectKeys || next >= NUMBERS || WatchedMap.hasUntracked(map as WatchedMap)) return null;
  const entries: Touched[] = [];
  for (const [key, before] of touched) {
    const number = numbers.get(key);
    const value = Map.prototype.get.call(map, key);
    let content: Uint8Array | null = null;
    let isSame = false;
    if (number !== undefined) {
      scratch.reset();
      encoding.writeEntry(scratch, key, value, depth);
      const was = before === number && isObject(value) ? former(number) : null;
      isSame = was !== null && hasBytes(scratch, was);
      content = isSame ? was : scratch.copy();
    }
    entries.push({ key, value, before, number, content, isSame });
  }
  return entries;
}

function inOrder(chunks: ReadonlyMap<number, Uint8Array | null>): ValueChunk[] {
  return [...chunks].sort(([a], [b]) => a - b);
}

function numberOfRest(at: number): number {
  return 2 * at * NUMBERS;
}

function numberOfEntry(map: number, entry: number): number {
  return (2 * map + 1) * NUMBERS + entry;
}

/** The stored size of an entry beyond `ENTRY_BYTES`. */
function excessOf(length: number): number {
  return Math.max(0, length + CHUNK_HEADER_BYTES - ENTRY_BYTES);
}

/** An amount for each chunk, and their sum. Zeros take no memory. */
class ChunkAmounts {
  sum = 0;
  private readonly amounts = new Map<number, number>();

  get(number: number): number {
    return this.amounts.get(number) ?? 0;
  }

  set(number: number, amount: number): void {
    this.sum += amount - this.get(number);
    if (amount > 0) this.amounts.set(number, amount);
    else this.amounts.delete(number);
  }
}

/** Reads chunks from the engine. For a value on disk, every call reads the whole value. */
type ChunkReader = (numbers: number[]) => readonly (Uint8Array | null)[];

/** Returns a chunk as last captured. Must be called in the order in which entries were touched. */
type Former = (number: number) => Uint8Array;

/**
 * A large value that the engine stores in chunks: one for each entry of its large Maps, and one for
 * each segment around those Maps. Executing or rolling back a command costs only as much as the
 * entries it touches.
 *
 * After `capture`, the value shares no object with the application except the Maps themselves.
 */
export class ChunkedValue {
  /** The value that module functions receive. */
  root: unknown;
  /** Its size, in the user's unit. */
  size: number;
  private capturesDue = 0;
  private readonly maps: WatchedMap[] = [];
  /** The encoded value without the Maps' entries, and the offsets at which those belong. */
  private rest: Uint8Array;
  private places: readonly number[];
  /** The uncommitted chunks. */
  private readonly changed = new Map<number, Uint8Array | null>();
  /** The subset that `takeChanges` has not returned yet. */
  private latest = new Map<number, Uint8Array | null>();
  /** The weights of heavy entries and of `rest`. */
  private readonly weights = new ChunkAmounts();
  /** `excessOf` each entry and of `rest`. */
  private readonly excess = new ChunkAmounts();
  private readonly stored: ChunkReader;
  /** What undoes each effect of the captures since the first savepoint, and where the last starts. */
  private undoLog: (() => void)[] | null = null;
  private lastSavepoint = 0;

  /** Takes all of the value's stored chunks. */
  constructor(chunks: Iterable<ValueChunk>, size: number, stored: ChunkReader) {
    this.size = size;
    this.stored = stored;
    const rest: Uint8Array[] = [];
    const places: number[] = [];
    let length = 0;
    for (const [number, content] of chunks) {
      if (content === null) continue;
      const place = Math.floor(number / NUMBERS);
      if (place % 2 === 0) {
        if (rest.length > 0) places.push(length);
        // An emptied Map has no chunks but still exists.
        if (rest.length > this.maps.length) this.maps.push(new WatchedMap());
        rest.push(content);
        length += content.length;
        continue;
      }
      if (rest.length > this.maps.length) this.maps.push(new WatchedMap());
      const map = this.maps.at(-1) as WatchedMap;
      WatchedMap.fill(map, number % NUMBERS, ...this.readEntry(number, content));
    }
    this.rest = Buffer.concat(rest);
    this.places = places;
    this.readRest();
  }

  /** The cache weight as of the last capture. */
  get bytes(): number {
    return this.baseBytes + this.weights.sum;
  }

  /** The number of entries in its chunked Maps. */
  get entries(): number {
    return this.maps.reduce((sum, map) => sum + map.size, 0);
  }

  private get baseBytes(): number {
    return ENTRY_BYTES * this.entries;
  }

  /**
   * After a failure, each command is captured for a while, so the next failure reruns nothing. The
   * same applies near the size limit, because refusing a whole batch would reload the value.
   */
  get isCapturedAtOnce(): boolean {
    return this.capturesDue > 0 || this.baseBytes + this.excess.sum > STORED_BYTES_MAX / 2;
  }

  /** How many bytes `takeChanges` would give. */
  get bytesChanged(): number {
    let bytes = 0;
    for (const chunk of this.latest.values()) bytes += chunk?.length ?? 0;
    return bytes;
  }

  /** Returns the chunks captured since the last call, sorted by number. */
  takeChanges(): ValueChunk[] {
    const { latest } = this;
    this.latest = new Map();
    return inOrder(latest);
  }

  /**
   * Whether a patch is compatible with this value. Rewriting a whole value renumbers its entries.
   */
  canFollow(chunks: readonly ValueChunk[]): boolean {
    return chunks.every(([number, content]) => {
      const [place, entry] = [Math.floor(number / NUMBERS), number % NUMBERS];
      if (place > 2 * this.maps.length) return false;
      if (place % 2 === 0) return content !== null;
      if (content === null) return true;
      const { keys, next } = WatchedMap.trackingOf(this.maps[(place - 1) / 2] as WatchedMap);
      return keys.has(entry) ? Object.is(keys.get(entry), decodeValue(content)) : entry >= next;
    });
  }

  /** A copy of the value in which each chunked Map is replaced. */
  withMaps(replace: (map: WatchedMap) => Map<unknown, unknown>): unknown {
    return readRest(this.rest, this.places, this.maps.map(replace));
  }

  /** A copy that can `follow` and shares the entries' objects. Both must only be patched afterwards. */
  follower(): ChunkedValue {
    const rest = this.segments().map((it, at): ValueChunk => [numberOfRest(at), it]);
    const copy = new ChunkedValue(rest, this.size, this.stored);
    for (const [at, map] of this.maps.entries()) {
      const own = copy.maps[at] as WatchedMap;
      for (const [number, key] of WatchedMap.trackingOf(map).keys)
        WatchedMap.follow(own, number, [key, Map.prototype.get.call(map, key)]);
    }
    return copy;
  }

  /** The encoded parts before, between and after the Maps. */
  private segments(): Uint8Array[] {
    const ends = [...this.places, this.rest.length];
    return ends.map((end, at) => this.rest.subarray(ends[at - 1] ?? 0, end));
  }

  /** Applies the chunks captured by another copy of the same value. */
  follow(chunks: readonly ValueChunk[], apply: typeof WatchedMap.follow = WatchedMap.follow): void {
    forgetCheck(this.root as object);
    const rest = this.segments();
    let isOther = false;
    for (const [number, content] of chunks) {
      const place = Math.floor(number / NUMBERS);
      if (place % 2 === 0) {
        rest[place / 2] = content as Uint8Array;
        isOther = true;
        continue;
      }
      if (content === null) this.weigh(number, 0);
      const map = this.maps[(place - 1) / 2] as WatchedMap;
      apply(map, number % NUMBERS, content && this.readEntry(number, content));
    }
    if (!isOther) return;
    let length = 0;
    this.places = rest.slice(0, -1).map((part) => {
      length += part.length;
      return length;
    });
    this.rest = Buffer.concat(rest);
    this.readRest();
  }

  /** Turns change tracking on or off around a command. */
  watch(isWatching: boolean): void {
    for (const map of this.maps) {
      const tracking = WatchedMap.trackingOf(map);
      tracking.isWatching = isWatching;
      if (isWatching && tracking.recent.size > 0) tracking.recent.clear();
    }
  }

  /**
   * Captures a command's new value. Returns `false` if it must be written whole, which makes this
   * object obsolete. Nothing is captured in that case or on an error.
   * @throws `DATA_CLONE` if the value cannot be encoded.
   * @throws `RangeError` if it has grown beyond the size limit.
   */
  capture(value: unknown, size: number): boolean {
    const encoding = new ChunkedEncoding();
    scratch.reset();
    const known: ReadonlySet<unknown> = new Set(this.maps);
    let hasOther = false;
    const places = encoding.writeRest(scratch, value, (map) => {
      if (known.has(map)) return true;
      hasOther ||= known.size < CHUNKED_MAPS_MAX && isLarge(map);
      return false;
    });
    const isSame = places.length === this.maps.length;
    if (!isSame || places.some(({ map }, at) => map !== this.maps[at])) return false;
    // Another Map has grown enough to be worth chunking.
    if (hasOther && scratch.length > CHUNKED_REMAINDER_BYTES_MAX) return false;
    const rest = scratch.copy();
    const former = this.former(isObject);
    const touched = places.map((place, at) =>
      touchedIn(encoding, place, (entry) => former(numberOfEntry(at, entry))),
    );
    if (encoding.hasReferences || touched.includes(null)) return false;
    this.checkGrowth(rest, touched as Touched[][]);
    this.captureRest(rest, places);
    for (const [at, entries] of touched.entries()) this.captureEntries(at, entries as Touched[]);
    this.readRest();
    this.size = size;
    if (this.capturesDue > 0) this.capturesDue--;
    return true;
  }

  /** Lets `rollBack` return to the value as last captured, until the next savepoint. */
  savepoint(): void {
    const { rest, places, size } = this;
    this.undoLog ??= [];
    this.lastSavepoint = this.undoLog.push(() => Object.assign(this, { rest, places, size })) - 1;
  }

  get hasSavepoint(): boolean {
    return this.undoLog !== null && this.undoLog.length > 0;
  }

  /** Drops all savepoints. */
  releaseSavepoints(): void {
    this.undoLog = null;
  }

  /** Restores the value as of the last savepoint. The caller must have taken the changes since then. */
  rollBack(): unknown {
    for (const undo of this.undoLog?.splice(this.lastSavepoint).reverse() ?? []) undo();
    return this.revert();
  }

  /** Like `rollBack`, to the first savepoint. */
  rollBackAll(): void {
    this.lastSavepoint = 0;
    this.rollBack();
  }

  /** Restores the value as last captured or loaded. */
  revert(): unknown {
    for (const map of this.maps) WatchedMap.touchUntracked(map);
    const former = this.former(() => true);
    for (const [at, map] of this.maps.entries()) {
      const { touched, numbers } = WatchedMap.trackingOf(map);
      let isSorted = true;
      for (const [key, number] of touched) {
        if (number === undefined) {
          numbers.delete(key);
          Map.prototype.delete.call(map, key);
          continue;
        }
        isSorted &&= numbers.get(key) === number;
        WatchedMap.fill(map, number, key, readEntry(former(numberOfEntry(at, number)))[1]);
      }
      touched.clear();
      if (!isSorted) WatchedMap.sort(map);
      // Undoing a deletion sorts the whole Map, so amortize that cost.
      this.capturesDue = Math.max(this.capturesDue, isSorted ? CAPTURES_AFTER_FAILURE : map.size);
    }
    return this.readRest();
  }

  /** Marks all changes as committed and applies them to `follower`, a copy of the old value. */
  committed(follower: ChunkedValue | null): void {
    follower?.follow(inOrder(this.changed));
    this.changed.clear();
  }

  /** Only growth is refused, so that an oversized value from before 0.3.0 can still shrink. */
  private checkGrowth(rest: Uint8Array, touched: readonly (readonly Touched[])[]): void {
    let addedExcess = excessOf(rest.length) - excessOf(this.rest.length);
    let addedEntries = 0;
    for (const [at, entries] of touched.entries()) {
      for (const { before, content } of entries) {
        if (before !== undefined) addedExcess -= this.excess.get(numberOfEntry(at, before));
        addedExcess += excessOf(content?.length ?? 0);
        addedEntries += Number(content !== null) - Number(before !== undefined);
      }
    }
    // The Maps already have their new entries.
    const bytes = this.baseBytes + this.excess.sum + addedExcess;
    if (bytes <= STORED_BYTES_MAX || addedExcess + addedEntries * ENTRY_BYTES <= 0) return;
    throw new RangeError(
      `the value would take ${bytes} bytes; the limit is ${STORED_BYTES_MAX}. Spread it over several keys`,
    );
  }

  private captureRest(rest: Uint8Array, places: readonly MapLocation[]): void {
    const before = this.rest;
    const [from, to] = [
      [...this.places, before.length],
      [...places.map(({ at }) => at), rest.length],
    ];
    for (let at = 0; at < to.length; at++) {
      const was = before.subarray(from[at - 1] ?? 0, from[at]);
      const is = rest.subarray(to[at - 1] ?? 0, to[at]);
      if (Buffer.compare(was, is) !== 0) this.change(numberOfRest(at), is);
    }
    this.rest = rest;
    this.places = places.map(({ at }) => at);
  }

  private captureEntries(at: number, touched: readonly Touched[]): void {
    const map = this.maps[at] as WatchedMap;
    for (const { key, value, before, number, content, isSame } of touched) {
      // `revert` restores the entries that are touched.
      this.undoLog?.push(() => WatchedMap.trackingOf(map).touched.set(key, before));
      if (before !== undefined && before !== number) {
        this.change(numberOfEntry(at, before), null);
        this.weigh(numberOfEntry(at, before), 0);
      }
      if (number === undefined || content === null) continue;
      const place = numberOfEntry(at, number);
      if (isObject(value)) {
        // Even an equal entry may now contain the application's objects.
        const [, own] = isSame ? readEntry(content) : this.readEntry(place, content);
        WatchedMap.store(map, key, own);
      } else {
        if (typeof value === "string") Map.prototype.set.call(map, key, detachString(value));
        this.weigh(place, content.length);
      }
      if (!isSame) this.change(place, content);
    }
    WatchedMap.trackingOf(map).touched.clear();
  }

  private change(number: number, content: Uint8Array | null): void {
    this.undoLog?.push(this.restorerOf(number));
    this.changed.set(number, content);
    this.latest.set(number, content);
  }

  private restorerOf(number: number): () => void {
    const content = this.changed.get(number);
    return () =>
      content === undefined ? this.changed.delete(number) : this.changed.set(number, content);
  }

  /** Decodes the data around the Maps again, and returns the new root. */
  readRest(): unknown {
    const before = decodedWeight();
    this.root = readRest(this.rest, this.places, this.maps);
    this.weigh(numberOfRest(0), this.rest.length, decodedWeight() - before);
    return this.root;
  }

  private readEntry(number: number, content: Uint8Array): ReturnType<typeof readEntry> {
    const before = decodedWeight();
    const entry = readEntry(content);
    this.weigh(number, content.length, decodedWeight() - before);
    return entry;
  }

  private weigh(number: number, length: number, heapOverhead = 0): void {
    const weight = length + heapOverhead;
    if (this.undoLog !== null) {
      const [formerWeight, formerExcess] = [this.weights.get(number), this.excess.get(number)];
      this.undoLog.push(() => {
        this.weights.set(number, formerWeight);
        this.excess.set(number, formerExcess);
      });
    }
    this.weights.set(number, weight > ENTRY_BYTES ? weight : 0);
    this.excess.set(number, excessOf(length));
  }

  /** Loads the previous content of the touched entries whose current value passes `isWanted`. */
  private former(isWanted: (value: unknown) => boolean): Former {
    const { maps, changed } = this;
    const numbers: number[] = [];
    for (const [at, map] of maps.entries()) {
      for (const [key, before] of WatchedMap.trackingOf(map).touched) {
        if (before === undefined || changed.get(numberOfEntry(at, before))) continue;
        if (isWanted(Map.prototype.get.call(map, key))) numbers.push(numberOfEntry(at, before));
      }
    }
    const stored = numbers.length === 0 ? [] : this.stored(numbers);
    let at = 0;
    return (number) => {
      const captured = changed.get(number);
      if (!captured) at = numbers.indexOf(number, at);
      const found = captured ?? stored[at];
      if (!found) throw new Error(`the engine has no chunk ${number} of a value`);
      return found;
    };
  }
}
