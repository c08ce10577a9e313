/** What the engine has under a key: committed values, as bytes. */
import { Reader } from "../codec/reader.ts";
import type { NativeEngine } from "../native/engine-types.ts";
import { type Alarms, readStored } from "../shard/alarms.ts";
import type { ShardEntry } from "../shard/entry.ts";
import { PartedValue, type Piece } from "./parted-value.ts";
import { decodedWeight } from "./weight.ts";

/** A key's committed value. */
export interface Committed {
  readonly value: unknown;
  /** Size of the value in the user's unit. */
  readonly size: number;
  /** The shard's change count when the key last changed. */
  readonly version: number;
  /** When its life ends, in milliseconds since 1970; 0 = never. */
  readonly ends: number;
  readonly alarms: Alarms | null;
  /** The same value, where the engine keeps it in pieces. */
  readonly parts: PartedValue | null;
  /** What the value counts for, see `weight.ts`. */
  readonly bytes: number;
}

/** A key as queries see it. */
export type CommittedKey = Pick<ShardEntry, "key" | "value" | "size"> & Pick<Committed, "ends">;

/** What is committed of a key that does not exist. */
export const NOTHING: Committed = {
  value: undefined,
  size: 0,
  version: 0,
  ends: 0,
  alarms: null,
  parts: null,
  bytes: 0,
};
const HEAD_BYTES = 28;
const PIECE_BYTES = 12;
/** In place of the length of a piece. */
const GONE = 0xffff_ffff;

/** Reads an encoded key of a shard; one that does not exist has the value `undefined`. */
export function readCommitted(
  engine: Pick<NativeEngine, "findRecord" | "findRecordNow" | "findPieces">,
  group: number,
  key: Uint8Array,
): Committed {
  // A buffer of its own costs more than all else that is done with a short value.
  const lent = engine.findRecordNow(group, key);
  const record = lent === false ? engine.findRecord(group, key) : lent;
  return committedOf(engine, group, { encoded: key }, record);
}

/** What a record that the engine gave says; `null`: the key does not exist. */
export function committedOf(
  engine: Pick<NativeEngine, "findPieces">,
  group: number,
  key: { readonly encoded: Uint8Array },
  record: Uint8Array | null,
): Committed {
  if (record === null) return NOTHING;
  const { version, size, due, count } = headOf(record);
  if (count === 0) {
    const before = decodedWeight();
    const { value, alarms, ends } = readStored(new Reader(record, HEAD_BYTES));
    const bytes = record.length + decodedWeight() - before;
    return { value, size, version, ends: ends ?? due, alarms, parts: null, bytes };
  }
  const encoded = key.encoded.slice();
  const find = (numbers: number[]) => itemsIn(engine.findPieces(group, encoded, numbers));
  const parts = new PartedValue(piecesIn(record), size, find);
  return { value: parts.root, size, version, ends: due, alarms: null, parts, bytes: parts.bytes };
}

/** What a value in pieces comes to by the changes that `lookAgain` gave; `null`: it has to be made anew. */
export function followed(parts: PartedValue, changes: Uint8Array): Committed | null {
  const pieces = [...piecesIn(changes)];
  if (!parts.canFollow(pieces)) return null;
  parts.follow(pieces);
  const { version, size, due } = headOf(changes);
  return { value: parts.root, size, version, ends: due, alarms: null, parts, bytes: parts.bytes };
}

/** Records or pieces as the engine gives several: each behind its length, which is 0 for `null`. */
export function itemsIn(found: Buffer): (Uint8Array | null)[] {
  const items: (Uint8Array | null)[] = [];
  for (let at = 0; at < found.length; ) {
    const length = found.readUInt32LE(at);
    at += 4 + length;
    items.push(length === 0 ? null : found.subarray(at - length, at));
  }
  return items;
}

/** How many pieces the value of a record is in; 0 for one in one piece. */
export function countOfPieces(record: Uint8Array): number {
  return headOf(record).count;
}

/** What a record begins with, and a view of all of it. */
interface Head extends Pick<Committed, "version" | "size"> {
  readonly view: DataView;
  readonly due: number;
  readonly count: number;
}

function headOf({ buffer, byteOffset, byteLength }: Uint8Array): Head {
  const view = new DataView(buffer, byteOffset, byteLength);
  const [version, size] = [view.getFloat64(0, true), view.getFloat64(8, true)];
  return { view, version, size, due: view.getFloat64(16, true), count: view.getUint32(24, true) };
}

function* piecesIn(record: Uint8Array): Generator<Piece> {
  const { view, count } = headOf(record);
  const { buffer, byteOffset } = record;
  let at = byteOffset + HEAD_BYTES + count * PIECE_BYTES;
  for (let place = HEAD_BYTES, left = count; left > 0; left--, place += PIECE_BYTES) {
    const length = view.getUint32(place + 8, true);
    const content = length === GONE ? null : new Uint8Array(buffer, at, length);
    yield [view.getFloat64(place, true), content];
    at += content?.length ?? 0;
  }
}
