/**
 * A large value at the leader of its shard. The engine keeps it in pieces: each entry of its large Maps is
 * one, and so is what stands before, between and behind them. A command costs what it touches, and so
 * does taking back what a command did that failed.
 *
 * After `capture` nothing of the value is an object of the program any more, but for the Maps themselves.
 */
import { type MapPlace, PartsEncoding, readEntry, readRest } from "../codec/parts.ts";
import { toKeep } from "../codec/text.ts";
import { decodeValue } from "../codec/value.ts";
import { hasBytes, Writer } from "../codec/writer.ts";
import { PARTED_MAP_ENTRIES_MIN, PARTED_MAPS_MAX, PARTED_REST_BYTES_MAX } from "../limits.ts";
import { isObject, type Loan, WatchedMap } from "./watched-map.ts";
import { decodedWeight } from "./weight.ts";

/** A piece by its number; `null`: there is none any more. */
export type Piece = readonly [number: number, content: Uint8Array | null];

/**
 * Of each Map the entries have numbers of their own, so many at most, and so has what stands before it.
 */
const NUMBERS = 2 ** 32;

/** What each entry counts for; its piece is not worth noting beside that unless it counts for more. */
const ENTRY_BYTES = 64;

/** So many cost about what it does to throw once more. */
const CAPTURES_BEHIND_FAILURE = 8;

const scratch = new Writer(16 * 1024);

/** The pieces of a value that is written as a whole; `null` for one that is better kept in one piece. */
export function piecesOf(value: unknown): Piece[] | null {
  const encoding = new PartsEncoding();
  scratch.reset();
  const places = encoding.writeRest(scratch, value, isLarge);
  if (places.length === 0) return null;
  if (places.length > PARTED_MAPS_MAX) return null;
  const rest = scratch.copy();
  const pieces: Piece[] = [];
  let from = 0;
  for (const [at, place] of places.entries()) {
    pieces.push([numberOfRest(at), rest.subarray(from, place.at)]);
    from = place.at;
    let entry = 0;
    for (const [key, content] of place.map) {
      scratch.reset();
      encoding.writeEntry(scratch, key, content, place.depth);
      pieces.push([numberOfEntry(at, entry++), scratch.copy()]);
    }
  }
  pieces.push([numberOfRest(places.length), rest.subarray(from)]);
  return encoding.hasReferences ? null : pieces;
}

function isLarge(map: Map<unknown, unknown>): boolean {
  if (map.size < PARTED_MAP_ENTRIES_MIN) return false;
  for (const key of map.keys()) if (isObject(key)) return false;
  return true;
}

/** An entry of a Map that was touched. */
interface Touched {
  readonly key: unknown;
  readonly value: unknown;
  /** Its numbers, where it was there, and is. */
  readonly before: number | undefined;
  readonly number: number | undefined;
  /** Key and value, encoded, where it is there. */
  readonly content: Uint8Array | null;
  /** Most objects that a command is given are only read. */
  readonly isSame: boolean;
}

/** `null`: the Map cannot be kept in pieces any more. `former` takes the numbers of its entries. */
function touchedIn(
  encoding: PartsEncoding,
  { map, depth }: MapPlace,
  former: Former,
): Touched[] | null {
  const { touched, numbers, next, hasObjectKeys } = WatchedMap.notesOf(map as WatchedMap);
  if (hasObjectKeys || next >= NUMBERS || WatchedMap.hasUnnoted(map as WatchedMap)) return null;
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

function inOrder(pieces: ReadonlyMap<number, Uint8Array | null>): Piece[] {
  return [...pieces].sort(([a], [b]) => a - b);
}

function numberOfRest(at: number): number {
  return 2 * at * NUMBERS;
}

function numberOfEntry(map: number, entry: number): number {
  return (2 * map + 1) * NUMBERS + entry;
}

/** Asks the engine for pieces. Of a value that rests on disk it reads all for that, each time. */
type StoredPieces = (numbers: number[]) => readonly (Uint8Array | null)[];

/** Gives a piece as it was last captured. It is asked in the order in which entries were touched. */
type Former = (number: number) => Uint8Array;

/** See the head of this file. */
export class PartedValue {
  /** The value as functions are given it. */
  root: unknown;
  /** Its size, in the user's unit. */
  size: number;
  private capturesDue = 0;
  private readonly maps: WatchedMap[] = [];
  /** What stands beside the entries of the Maps, and where these would begin in it. */
  private rest: Uint8Array;
  private places: readonly number[];
  /** What is another than in the engine. */
  private readonly changed = new Map<number, Uint8Array | null>();
  /** What of it was not taken yet. */
  private latest = new Map<number, Uint8Array | null>();
  /** What those entries count for that are worth noting, and the rest; and the sum of that. */
  private readonly weights = new Map<number, number>();
  private weight = 0;
  private readonly stored: StoredPieces;

  /** `pieces` are all that the engine has. */
  constructor(pieces: Iterable<Piece>, size: number, stored: StoredPieces) {
    this.size = size;
    this.stored = stored;
    const rest: Uint8Array[] = [];
    const places: number[] = [];
    let length = 0;
    for (const [number, content] of pieces) {
      if (content === null) continue;
      const place = Math.floor(number / NUMBERS);
      if (place % 2 === 0) {
        if (rest.length > 0) places.push(length);
        // A Map that has lost its entries stands there as well.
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

  /** What the value counts for as it was last captured, see `weight.ts`. */
  get bytes(): number {
    return this.maps.reduce((sum, map) => sum + ENTRY_BYTES * map.size, this.weight);
  }

  /** Is each command to be captured? So it is for a while behind a failure: the next one then takes no others back. */
  get isCapturedAtOnce(): boolean {
    return this.capturesDue > 0;
  }

  /** How many bytes `takeChanges` would give. */
  get bytesChanged(): number {
    let bytes = 0;
    for (const piece of this.latest.values()) bytes += piece?.length ?? 0;
    return bytes;
  }

  /** Takes what was captured since this was last called, in the order of the numbers. */
  takeChanges(): Piece[] {
    const { latest } = this;
    this.latest = new Map();
    return inOrder(latest);
  }

  /**
   * Is what differs from some later value such as commands on this one could have captured? It need not be: a value that
   * is written as a whole gives its entries other numbers.
   */
  canFollow(pieces: readonly Piece[]): boolean {
    return pieces.every(([number, content]) => {
      const [place, entry] = [Math.floor(number / NUMBERS), number % NUMBERS];
      if (place > 2 * this.maps.length) return false;
      if (place % 2 === 0) return content !== null;
      if (content === null) return true;
      const { keys, next } = WatchedMap.notesOf(this.maps[(place - 1) / 2] as WatchedMap);
      return keys.has(entry) ? Object.is(keys.get(entry), decodeValue(content)) : entry >= next;
    });
  }

  /** Becomes what another one was that had captured these pieces: both began as the same value. */
  follow(pieces: readonly Piece[]): void {
    const ends = [...this.places, this.rest.length];
    const rest = ends.map((end, at) => this.rest.subarray(ends[at - 1] ?? 0, end));
    let isOther = false;
    for (const [number, content] of pieces) {
      const place = Math.floor(number / NUMBERS);
      if (place % 2 === 0) {
        rest[place / 2] = content as Uint8Array;
        isOther = true;
        continue;
      }
      if (content === null) this.weigh(number, 0);
      const map = this.maps[(place - 1) / 2] as WatchedMap;
      WatchedMap.follow(map, number % NUMBERS, content && this.readEntry(number, content));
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

  /** A command begins, or has ended. */
  watch(isWatching: boolean): void {
    for (const map of this.maps) WatchedMap.notesOf(map).isWatching = isWatching;
  }

  /**
   * Notes what a command left as the value. `false`: that is to be written as a whole, and this is of no
   * use any more. @throws `DATA_CLONE`. In both cases nothing is noted.
   */
  capture(value: unknown, size: number): boolean {
    const encoding = new PartsEncoding();
    scratch.reset();
    const known: ReadonlySet<unknown> = new Set(this.maps);
    let hasOther = false;
    const places = encoding.writeRest(scratch, value, (map) => {
      if (known.has(map)) return true;
      hasOther ||= known.size < PARTED_MAPS_MAX && isLarge(map);
      return false;
    });
    const isSame = places.length === this.maps.length;
    if (!isSame || places.some(({ map }, at) => map !== this.maps[at])) return false;
    // By then it is worth it to part the others as well.
    if (hasOther && scratch.length > PARTED_REST_BYTES_MAX) return false;
    const rest = scratch.copy();
    const former = this.former(isObject);
    const touched = places.map((place, at) =>
      touchedIn(encoding, place, (entry) => former(numberOfEntry(at, entry))),
    );
    if (encoding.hasReferences || touched.includes(null)) return false;
    this.captureRest(rest, places);
    for (const [at, entries] of touched.entries()) this.captureEntries(at, entries as Touched[]);
    this.readRest();
    this.size = size;
    if (this.capturesDue > 0) this.capturesDue--;
    return true;
  }

  /** Makes the value again what it was when it was last captured, or read. */
  revert(): unknown {
    this.unmark();
    for (const map of this.maps) WatchedMap.touchUnnoted(map);
    const former = this.former(() => true);
    for (const [at, map] of this.maps.entries()) {
      const { touched, numbers } = WatchedMap.notesOf(map);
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
      WatchedMap.notesOf(map).clear();
      if (!isSorted) WatchedMap.sort(map);
      // To take a removal back costs the whole Map.
      this.capturesDue = Math.max(this.capturesDue, isSorted ? CAPTURES_BEHIND_FAILURE : map.size);
    }
    this.readRest();
    return this.root;
  }

  /** Makes anew what stands around the Maps, behind a query that has failed. `false`: an entry may be another than the engine has. */
  mend(entries: Loan["entries"]): boolean {
    try {
      if (entries === null || !this.areStored(entries)) return false;
    } catch {
      // What cannot be encoded was not there before.
      return false;
    }
    this.unmark();
    this.readRest();
    return true;
  }

  private unmark(): void {
    for (const [at, map] of this.maps.entries()) this.maps[at] = WatchedMap.unmarked(map);
  }

  private areStored(entries: readonly [WatchedMap, unknown][]): boolean {
    const numbers: number[] = [];
    for (const [map, key] of entries) {
      const [at, entry] = [this.maps.indexOf(map), WatchedMap.notesOf(map).numberOf(key)];
      if (at < 0 || entry === undefined) return false;
      numbers.push(numberOfEntry(at, entry));
    }
    const stored = numbers.length === 0 ? [] : this.stored(numbers);
    return entries.every(([map, key], at) => {
      scratch.reset();
      new PartsEncoding().writeEntry(scratch, key, Map.prototype.get.call(map, key), 0);
      return hasBytes(scratch, stored[at] ?? new Uint8Array(0));
    });
  }

  /** The engine has all changes. `follower`: the same value as it was before them. */
  committed(follower: PartedValue | null): void {
    follower?.follow(inOrder(this.changed));
    this.changed.clear();
  }

  private captureRest(rest: Uint8Array, places: readonly MapPlace[]): void {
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
      if (before !== undefined && before !== number) {
        this.change(numberOfEntry(at, before), null);
        this.weigh(numberOfEntry(at, before), 0);
      }
      if (number === undefined || content === null) continue;
      const place = numberOfEntry(at, number);
      if (isObject(value)) {
        // One that is the same may have objects of the program by now.
        const [, own] = isSame ? readEntry(content) : this.readEntry(place, content);
        Map.prototype.set.call(map, key, own);
      } else {
        if (typeof value === "string") Map.prototype.set.call(map, key, toKeep(value));
        this.weigh(place, content.length);
      }
      if (!isSame) this.change(place, content);
    }
    WatchedMap.notesOf(map).clear();
  }

  private change(number: number, content: Uint8Array | null): void {
    this.changed.set(number, content);
    this.latest.set(number, content);
  }

  private readRest(): void {
    const before = decodedWeight();
    this.root = readRest(this.rest, this.places, this.maps);
    this.weigh(numberOfRest(0), this.rest.length + decodedWeight() - before);
  }

  private readEntry(number: number, content: Uint8Array): ReturnType<typeof readEntry> {
    const before = decodedWeight();
    const entry = readEntry(content);
    this.weigh(number, content.length + decodedWeight() - before);
    return entry;
  }

  private weigh(number: number, weight: number): void {
    const { weights } = this;
    const noted = weight > ENTRY_BYTES ? weight : 0;
    this.weight += noted - (weights.get(number) ?? 0);
    if (noted > 0) weights.set(number, noted);
    else weights.delete(number);
  }

  /** The entries that were touched as they were before: those that are wanted, by what they are now. */
  private former(isWanted: (value: unknown) => boolean): Former {
    const { maps, changed } = this;
    const numbers: number[] = [];
    for (const [at, map] of maps.entries()) {
      for (const [key, before] of WatchedMap.notesOf(map).touched) {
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
      if (!found) throw new Error(`the engine has no piece ${number} of a value`);
      return found;
    };
  }
}
