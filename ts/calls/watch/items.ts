/** Decodes a shard's change feed. The layout is defined in `crates/engine/src/shards/feed`. */
import { type KeyIdentity, readKey } from "../../base/codec/key.ts";
import { Reader } from "../../base/codec/reader.ts";
import {
  CHANGED,
  endOfItem,
  endOfValue,
  HEAD_BYTES,
  PAGE_HEAD_BYTES,
  VALUE_HEAD_BYTES,
} from "../../replica/addon/feed-layout.ts";
import { type KeyPrefix, prefixOf } from "./prefixes.ts";

/** A change of a key, with its values as bytes. */
export interface ChangedKey {
  readonly kind: "changed";
  /** Index of the log entry. */
  readonly index: number;
  readonly hash: number;
  readonly key: unknown;
  /** `null` if the key did not exist. Likewise, `after` is `null` if it was deleted. */
  readonly before: Uint8Array | null;
  readonly after: Uint8Array | null;
}

/** The shard handed a range off to another shard ("gave"), or received one ("took"). */
export interface MovedKeys {
  readonly kind: "gave" | "took";
  readonly index: number;
  readonly transfer: number;
  readonly peer: number;
}

export type FeedItem = ChangedKey | MovedKeys;

/** The keys that a watch wants. With neither hashes nor a prefix, it wants all. */
export interface KeyFilter {
  readonly hashes: ReadonlySet<number> | null;
  readonly prefix?: KeyPrefix | undefined;
}

/**
 * A shard's changes after a log index, in order. Items are decoded lazily, because a watch on a few
 * keys needs almost none of a busy shard's changes. Changes that a leader has filtered out keep their
 * positions, which resume tokens count, but cannot be decoded.
 */
export class FeedBatch {
  /** Some of the requested changes are no longer retained. */
  readonly isGone: boolean;
  /** The batch holds only part of the entry after `next`. */
  readonly isTruncated: boolean;
  /** The log index after which to resume. */
  readonly next: number;
  /** The shard's hash range. Empty if `start` equals `end`. */
  readonly start: number;
  readonly end: number;
  /** Whether a leader has left out the changes that were not asked for. */
  readonly isFiltered: boolean;
  /** The size of the batch before that. */
  readonly unfilteredBytes: number;
  private readonly bytes: Uint8Array;
  private readonly view: DataView;
  /** Byte offset of each item. */
  private readonly starts: number[] = [];
  private readonly decoded: (FeedItem | undefined)[] = [];
  /** Positions of the range moves. */
  private readonly moves: number[] = [];
  private index: HashIndex | undefined;
  private prefixIndexes: Map<number, Map<KeyIdentity, number[]>> | undefined;

  /** `bytes` is the result of the engine's `changes`. */
  constructor(bytes: Uint8Array, unfilteredBytes?: number) {
    this.isFiltered = unfilteredBytes !== undefined;
    this.unfilteredBytes = unfilteredBytes ?? bytes.length;
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    this.bytes = bytes;
    this.view = view;
    this.isGone = view.getUint8(0) === 1;
    this.isTruncated = view.getUint8(0) === 2;
    this.next = view.getFloat64(1, true);
    this.start = view.getUint32(9, true);
    this.end = view.getUint32(13, true);
    for (let at = 17; at < bytes.length; at = endOfItem(view, at)) {
      const isRun = bytes[at] === SKIPPED;
      if (bytes[at] !== CHANGED && !isRun) this.moves.push(this.starts.length);
      const count = isRun ? view.getUint32(at + HEAD_BYTES, true) : 1;
      for (let left = count; left > 0; left--) this.starts.push(at);
    }
  }

  /** The number of items. */
  get length(): number {
    return this.starts.length;
  }

  get byteLength(): number {
    return this.bytes.length;
  }

  /** Whether the batch contains a range move in either direction. */
  get hasMoves(): boolean {
    return this.moves.length > 0;
  }

  /** Whether the shard handed off a range in this batch. */
  get hasHandoff(): boolean {
    return this.moves.some((position) => this.item(position).kind === "gave");
  }

  /** The log index of an item. */
  indexAt(position: number): number {
    return this.view.getFloat64((this.starts[position] as number) + 1, true);
  }

  /** The key hash of a change. */
  hashAt(position: number): number {
    return this.view.getUint32((this.starts[position] as number) + HEAD_BYTES, true);
  }

  /** The size of an item's values, or 0 if it has none or they were omitted. */
  valueBytesAt(position: number): number {
    const start = this.starts[position] as number;
    if (this.bytes[start] !== CHANGED) return 0;
    const key = start + HEAD_BYTES + 4;
    const values = key + 4 + this.view.getUint32(key, true);
    // Each of the two values has a presence byte.
    return (this.starts[position + 1] ?? this.bytes.length) - values - 2;
  }

  /** The sequence number of the last change, for resuming a truncated batch. */
  get lastChange(): number {
    return this.view.getFloat64((this.starts.at(-1) as number) + 9, true);
  }

  /** Decodes and caches an item. */
  item(position: number): FeedItem {
    this.decoded[position] ??= readItem(this.bytes, this.view, this.starts[position] as number);
    return this.decoded[position];
  }

  /** The position of the first item after a log index. */
  firstAfter(after: number): number {
    let low = 0;
    for (let high = this.length; low < high;) {
      const middle = (low + high) >> 1;
      if (this.indexAt(middle) > after) high = middle;
      else low = middle + 1;
    }
    return low;
  }

  /** The positions of all moves, and of the changes that a filter selects. */
  positionsOf(filter: KeyFilter): Iterable<number> {
    return this.selected(filter)?.sort((a, b) => a - b) ?? this.starts.keys();
  }

  /** Whether any of those positions is at or after `first`. */
  hasFrom(first: number, filter: KeyFilter): boolean {
    return this.selected(filter)?.some((position) => position >= first) ?? first < this.length;
  }

  /** The positions of the changes, by their keys' prefixes of one length. */
  byPrefix(length: number): ReadonlyMap<KeyIdentity, readonly number[]> {
    this.prefixIndexes ??= new Map();
    const known = this.prefixIndexes.get(length);
    if (known !== undefined) return known;
    const index = new Map<KeyIdentity, number[]>();
    for (const [position, at] of this.starts.entries()) {
      if (this.bytes[at] !== CHANGED) continue;
      const prefix = prefixOf(readKey(new Reader(this.bytes, at + HEAD_BYTES + 8)), length);
      if (prefix === undefined) continue;
      index.getOrInsert(prefix, []).push(position);
    }
    this.prefixIndexes.set(length, index);
    return index;
  }

  /** `null` stands for all positions. */
  private selected({ hashes, prefix }: KeyFilter): number[] | null {
    if (prefix === undefined) return hashes && this.matching(hashes);
    return this.moves.concat(this.byPrefix(prefix.length).get(prefix.identity) ?? []);
  }

  /** Iterates over the hashes or the items, whichever are fewer. */
  private matching(hashes: ReadonlySet<number>): number[] {
    const wanted = [...this.moves];
    if (hashes.size >= this.length) {
      for (const [position, at] of this.starts.entries()) {
        if (this.bytes[at] === CHANGED && hashes.has(this.hashAt(position))) wanted.push(position);
      }
      return wanted;
    }
    this.index ??= this.indexed();
    for (const hash of hashes) this.index.find(hash, wanted);
    return wanted;
  }

  private indexed(): HashIndex {
    const index = new HashIndex(this.length);
    for (const [position, at] of this.starts.entries()) {
      if (this.bytes[at] === CHANGED) index.add(position, this.hashAt(position));
    }
    return index;
  }
}

/** A chained hash table from key hash to item positions, built cheaply from typed arrays. */
class HashIndex {
  private readonly hashes: Uint32Array;
  private readonly chain: Int32Array;
  private readonly buckets: Int32Array;

  constructor(capacity: number) {
    this.hashes = new Uint32Array(capacity);
    this.chain = new Int32Array(capacity);
    this.buckets = new Int32Array(2 ** Math.ceil(Math.log2(capacity + 1))).fill(-1);
  }

  add(position: number, hash: number): void {
    const bucket = hash & (this.buckets.length - 1);
    this.hashes[position] = hash;
    this.chain[position] = this.buckets[bucket] as number;
    this.buckets[bucket] = position;
  }

  /** Appends the positions with this hash to `found`. */
  find(hash: number, found: number[]): void {
    let position = this.buckets[hash & (this.buckets.length - 1)] as number;
    for (; position >= 0; position = this.chain[position] as number) {
      if (this.hashes[position] === hash) found.push(position);
    }
  }
}

/** A page of keys and values as of a log index. */
export interface FeedPage {
  readonly index: number;
  /** The hash at which the next page starts. */
  readonly next: number;
  readonly items: readonly FeedItem[];
  /** The items whose keys have expired and are still to be deleted. */
  readonly expired?: readonly ChangedKey[];
}

/** Decodes the result of the engine's `currentRecords`. */
export function readPage(bytes: Uint8Array, expiredPositions: readonly number[] = []): FeedPage {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const [index, next] = [view.getFloat64(0, true), view.getUint32(8, true)];
  const items = [...itemsIn(bytes, view, PAGE_HEAD_BYTES)];
  const expired = expiredPositions.map((at) => items[at]).filter((it) => it?.kind === "changed");
  return { index, next, items, expired };
}

const KINDS = ["changed", "gave", "took"] as const;
/** A run of filtered changes of one entry: their count, and the last one's sequence number. */
const SKIPPED = 3;

function* itemsIn(bytes: Uint8Array, view: DataView, from: number): Generator<FeedItem, void> {
  for (let at = from; at < bytes.length; at = endOfItem(view, at)) yield readItem(bytes, view, at);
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
  const afterStart = endOfValue(view, at);
  const valueIn = (start: number, end: number) =>
    end === start + 1 ? null : bytes.subarray(start + 1 + VALUE_HEAD_BYTES, end);
  const [before, after] = [
    valueIn(at, afterStart),
    valueIn(afterStart, endOfValue(view, afterStart)),
  ];
  return { kind, index, hash, key, before, after };
}
