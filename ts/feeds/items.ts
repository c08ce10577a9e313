/** What the engine gives of a shard's latest changes: `crates/engine/src/shards/feed` has the layout. */
import { readKey } from "../codec/key.ts";
import { Reader } from "../codec/reader.ts";

/** A change of a key, with its values as bytes. */
export interface ChangedKey {
  readonly kind: "changed";
  /** Index of the entry that brought it. */
  readonly index: number;
  readonly hash: number;
  readonly key: unknown;
  /** `null`: the key did not exist, or does not exist any more. */
  readonly before: Uint8Array | null;
  readonly after: Uint8Array | null;
}

/** The shard of a group gave keys to another one, or took them from it. */
export interface MovedKeys {
  readonly kind: "gave" | "took";
  readonly index: number;
  readonly transfer: number;
  readonly peer: number;
}

export type FeedItem = ChangedKey | MovedKeys;

/**
 * What entries behind another one brought to a shard, in its order. An item is only read for who wants it: those
 * who follow a few keys want next to nothing of what a busy shard brings.
 */
export class FeedBatch {
  /** Some of that is gone. */
  readonly isGone: boolean;
  /** The entry behind `next` has more than is here. */
  readonly isCut: boolean;
  /** The entry to go on behind. */
  readonly next: number;
  /** What the shard owns: nothing where both are the same. */
  readonly start: number;
  readonly end: number;
  private readonly bytes: Uint8Array;
  private readonly view: DataView;
  /** Where each item begins. */
  private readonly starts: number[] = [];
  private readonly known: (FeedItem | undefined)[] = [];
  /** The places of those that are no changes. */
  private readonly moves: number[] = [];
  private index: HashIndex | undefined;

  /** `bytes`: what `changes` gave. */
  constructor(bytes: Uint8Array) {
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    this.bytes = bytes;
    this.view = view;
    this.isGone = view.getUint8(0) === 1;
    this.isCut = view.getUint8(0) === 2;
    this.next = view.getFloat64(1, true);
    this.start = view.getUint32(9, true);
    this.end = view.getUint32(13, true);
    for (let at = 17; at < bytes.length; at = endOfItem(view, at)) {
      if (bytes[at] !== CHANGED) this.moves.push(this.starts.length);
      this.starts.push(at);
    }
  }

  /** How many items there are. */
  get length(): number {
    return this.starts.length;
  }

  /** How many bytes it takes. */
  get byteLength(): number {
    return this.bytes.length;
  }

  /** Has the shard given or taken keys in it? */
  get hasMoves(): boolean {
    return this.moves.length > 0;
  }

  /** Has the shard given keys away in it? */
  get hasGiven(): boolean {
    return this.moves.some((place) => this.item(place).kind === "gave");
  }

  /** Index of the entry that brought the item at a place. */
  indexAt(place: number): number {
    return this.view.getFloat64((this.starts[place] as number) + 1, true);
  }

  /** The hash of the key whose change is at a place. */
  hashAt(place: number): number {
    return this.view.getUint32((this.starts[place] as number) + HEAD_BYTES, true);
  }

  /** How many bytes the values take of the item at a place; 0: it has none, or they were left out. */
  valueBytesAt(place: number): number {
    const start = this.starts[place] as number;
    if (this.bytes[start] !== CHANGED) return 0;
    const key = start + HEAD_BYTES + 4;
    const values = key + 4 + this.view.getUint32(key, true);
    // Each is announced by a byte.
    return (this.starts[place + 1] ?? this.bytes.length) - values - 2;
  }

  /** Which of the shard's changes the last item is, where the batch is cut behind it. */
  get lastChange(): number {
    return this.view.getFloat64((this.starts.at(-1) as number) + 9, true);
  }

  /** The item at a place. */
  item(place: number): FeedItem {
    this.known[place] ??= readItem(this.bytes, this.view, this.starts[place] as number);
    return this.known[place];
  }

  /** The place of the first item that an entry behind this one brought. */
  firstBehind(after: number): number {
    let low = 0;
    for (let high = this.length; low < high; ) {
      const middle = (low + high) >> 1;
      if (this.indexAt(middle) > after) high = middle;
      else low = middle + 1;
    }
    return low;
  }

  /** The places of what concerns keys with some hashes, `null` for all. */
  placesOf(hashes: ReadonlySet<number> | null): Iterable<number> {
    return hashes === null ? this.starts.keys() : this.sought(hashes).sort((a, b) => a - b);
  }

  /** Is any of these places this one, or behind it? */
  hasFrom(first: number, hashes: ReadonlySet<number> | null): boolean {
    if (hashes === null) return first < this.length;
    return this.sought(hashes).some((place) => place >= first);
  }

  /** Goes through the hashes or the items, whichever are fewer. */
  private sought(hashes: ReadonlySet<number>): number[] {
    const wanted = [...this.moves];
    if (hashes.size >= this.length) {
      for (const [place, at] of this.starts.entries()) {
        if (this.bytes[at] === CHANGED && hashes.has(this.hashAt(place))) wanted.push(place);
      }
      return wanted;
    }
    this.index ??= this.indexed();
    for (const hash of hashes) this.index.find(hash, wanted);
    return wanted;
  }

  private indexed(): HashIndex {
    const index = new HashIndex(this.length);
    for (const [place, at] of this.starts.entries()) {
      if (this.bytes[at] === CHANGED) index.add(place, this.hashAt(place));
    }
    return index;
  }
}

/** Places by their hashes: those that share a bucket are linked. A busy shard brings very many, of which few are sought. */
class HashIndex {
  private readonly hashes: Uint32Array;
  private readonly others: Int32Array;
  private readonly buckets: Int32Array;

  constructor(places: number) {
    this.hashes = new Uint32Array(places);
    this.others = new Int32Array(places);
    this.buckets = new Int32Array(2 ** Math.ceil(Math.log2(places + 1))).fill(-1);
  }

  add(place: number, hash: number): void {
    const bucket = hash & (this.buckets.length - 1);
    this.hashes[place] = hash;
    this.others[place] = this.buckets[bucket] as number;
    this.buckets[bucket] = place;
  }

  /** Adds the places with a hash to `found`. */
  find(hash: number, found: number[]): void {
    let place = this.buckets[hash & (this.buckets.length - 1)] as number;
    for (; place >= 0; place = this.others[place] as number) {
      if (this.hashes[place] === hash) found.push(place);
    }
  }
}

/** Keys as they are behind an entry. */
export interface FeedPage {
  readonly index: number;
  /** The hash to go on from. */
  readonly next: number;
  readonly items: readonly FeedItem[];
}

/** Reads what `presentKeys` gave. */
export function readPage(bytes: Uint8Array): FeedPage {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const [index, next] = [view.getFloat64(0, true), view.getUint32(8, true)];
  return { index, next, items: [...itemsIn(bytes, view, 12)] };
}

const KINDS = ["changed", "gave", "took"] as const;
const CHANGED = 0;
/** Kind, index, and a number. */
const HEAD_BYTES = 17;
/** Size and length before a value. */
const VALUE_HEAD_BYTES = 12;

function* itemsIn(bytes: Uint8Array, view: DataView, from: number): Generator<FeedItem, void> {
  for (let at = from; at < bytes.length; at = endOfItem(view, at)) yield readItem(bytes, view, at);
}

function endOfItem(view: DataView, start: number): number {
  let at = start + HEAD_BYTES + 4;
  if (view.getUint8(start) !== CHANGED) return at;
  at += 4 + view.getUint32(at, true);
  return endOfValue(view, endOfValue(view, at));
}

/** A byte says whether there is one. */
function endOfValue(view: DataView, start: number): number {
  const at = start + 1 + VALUE_HEAD_BYTES;
  return view.getUint8(start) === 1 ? at + view.getUint32(at - 4, true) : start + 1;
}

function readItem(bytes: Uint8Array, view: DataView, start: number): FeedItem {
  const kind = KINDS[view.getUint8(start)] ?? "changed";
  const index = view.getFloat64(start + 1, true);
  let at = start + HEAD_BYTES;
  if (kind !== "changed") {
    return {
      kind,
      index,
      transfer: view.getFloat64(start + 9, true),
      peer: view.getUint32(at, true),
    };
  }
  const hash = view.getUint32(at, true);
  const key = readKey(new Reader(bytes, at + 8));
  at += 8 + view.getUint32(at + 4, true);
  const behind = endOfValue(view, at);
  const valueIn = (start: number, end: number) =>
    end === start + 1 ? null : bytes.subarray(start + 1 + VALUE_HEAD_BYTES, end);
  const [before, after] = [valueIn(at, behind), valueIn(behind, endOfValue(view, behind))];
  return { kind, index, hash, key, before, after };
}
