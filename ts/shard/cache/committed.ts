/** Reads and decodes committed records from the engine. */

import { Reader } from "../../base/codec/reader.ts";
import { copyBytes } from "../../base/codec/writer.ts";
import type { NativeEngine } from "../../replica/addon/engine-types.ts";
import type { ValueChunk } from "../format/entry.ts";
import { type Alarms, readStored } from "../module/alarms.ts";
import type { ShardEntry } from "../protocol/entry.ts";
import { ChunkedValue } from "./chunked-value.ts";
import { decodedWeight } from "./weight.ts";

/** A key's committed value. */
export interface Committed {
  readonly value: unknown;
  /** Size of the value in the user's unit. */
  readonly size: number;
  /** The shard's change count when the key last changed. */
  readonly version: number;
  /** The expiry time in Unix milliseconds, or 0 for none. */
  readonly ends: number;
  readonly alarms: Alarms | null;
  /** Set if the engine stores the value in chunks. */
  readonly chunked: ChunkedValue | null;
  /** The value's cache weight (`weight.ts`). */
  readonly bytes: number;
}

/** A key as queries see it. */
export interface CommittedKey
  extends Pick<ShardEntry, "key" | "value" | "size">,
    Pick<Committed, "ends"> {
  /** The value was decoded for one query, and is not cached. */
  readonly isCopy?: true;
}

/** The committed state of a missing key. */
export const MISSING: Committed = {
  value: undefined,
  size: 0,
  version: 0,
  ends: 0,
  alarms: null,
  chunked: null,
  bytes: 0,
};
const HEAD_BYTES = 28;
const CHUNK_HEADER_BYTES = 12;
/** The length that marks a deleted chunk. */
const GONE = 0xffff_ffff;

/** Reads an encoded key of a shard; one that does not exist has the value `undefined`. */
export function readCommitted(
  engine: Pick<NativeEngine, "findRecord" | "tryFindRecord" | "findChunks">,
  group: number,
  key: Uint8Array,
): Committed {
  // Borrow the engine's buffer: for a short value, an allocation would dominate the cost.
  const lent = engine.tryFindRecord(group, key);
  const record = lent === false ? engine.findRecord(group, key) : lent;
  return committedOf(engine, group, { encoded: key }, record);
}

/** Decodes an engine record. `null` stands for a missing key. */
export function committedOf(
  engine: Pick<NativeEngine, "findChunks">,
  group: number,
  key: { readonly encoded: Uint8Array },
  record: Uint8Array | null,
): Committed {
  if (record === null) return MISSING;
  const { version, size, due, count } = headOf(record);
  if (count === 0) {
    const before = decodedWeight();
    const { value, alarms, ends } = readStored(new Reader(record, HEAD_BYTES));
    const bytes = record.length + decodedWeight() - before;
    return { value, size, version, ends: ends ?? due, alarms, chunked: null, bytes };
  }
  const encoded = key.encoded.slice();
  const find = (numbers: number[]) => itemsIn(engine.findChunks(group, encoded, numbers));
  const chunked = new ChunkedValue(chunksIn(record), size, find);
  return {
    value: chunked.root,
    size,
    version,
    ends: due,
    alarms: null,
    chunked,
    bytes: chunked.bytes,
  };
}

/** Applies the engine's changes to a chunked value. Returns `null` if it must be reloaded. */
export function applyPatch(chunked: ChunkedValue, changes: Uint8Array): Committed | null {
  const chunks = [...chunksIn(changes)];
  if (!chunked.canFollow(chunks)) return null;
  chunked.follow(chunks);
  const { version, size, due } = headOf(changes);
  return {
    value: chunked.root,
    size,
    version,
    ends: due,
    alarms: null,
    chunked,
    bytes: chunked.bytes,
  };
}

/** Splits a list of length-prefixed records or chunks. A length of 0 means `null`. */
export function itemsIn(found: Buffer): (Uint8Array | null)[] {
  const items: (Uint8Array | null)[] = [];
  for (let at = 0; at < found.length;) {
    const length = found.readUInt32LE(at);
    at += 4 + length;
    items.push(length === 0 ? null : found.subarray(at - length, at));
  }
  return items;
}

/** The number of chunks in a record, or 0 if it is not chunked. */
export function chunkCount(record: Uint8Array): number {
  return headOf(record).count;
}

/** A record's expiry field (see `encodeExpiryField`), or 0 for a missing key. */
export function expiryFieldOf(record: Uint8Array | null): number {
  return record === null ? 0 : headOf(record).due;
}

/** A record's header. */
interface Head extends Pick<Committed, "version" | "size"> {
  readonly due: number;
  readonly count: number;
}

// Copying a header is faster than creating a view of it.
const headBytes = new Uint8Array(HEAD_BYTES);
const head = new DataView(headBytes.buffer);

function headOf(record: Uint8Array): Head {
  copyBytes(record, HEAD_BYTES, headBytes, 0);
  const [version, size] = [head.getFloat64(0, true), head.getFloat64(8, true)];
  return { version, size, due: head.getFloat64(16, true), count: head.getUint32(24, true) };
}

function* chunksIn(record: Uint8Array): Generator<ValueChunk> {
  const { count } = headOf(record);
  const { buffer, byteOffset, byteLength } = record;
  const view = new DataView(buffer, byteOffset, byteLength);
  let at = byteOffset + HEAD_BYTES + count * CHUNK_HEADER_BYTES;
  for (let place = HEAD_BYTES, left = count; left > 0; left--, place += CHUNK_HEADER_BYTES) {
    const length = view.getUint32(place + 8, true);
    const content = length === GONE ? null : new Uint8Array(buffer, at, length);
    yield [view.getFloat64(place, true), content];
    at += content?.length ?? 0;
  }
}
