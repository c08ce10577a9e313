/**
 * Writes the usual line in one go: one command on a key that is a short text. It has the bytes that the parts have one
 * by one, in half the time where value and result are short as well.
 */
import type { KeyIdentity } from "../codec/key.ts";
import { writeNumber } from "../codec/number.ts";
import { SHORT_TEXT, SHORT_TEXT_MAX, TAG, TINY_INTEGER_MAX } from "../codec/tags.ts";
import { NATIVE_FROM, putLatin1 } from "../codec/text.ts";
import type { Writer } from "../codec/writer.ts";
import type { Result } from "../machine/machine.ts";
import { endPart, writeOutcome, writeSized, writeSizedValue } from "../shard/parts.ts";
import type { Sender } from "./senders.ts";

/** What came of one command. */
export interface Outcome {
  readonly sender: Sender;
  readonly request: number;
  readonly result: Result;
}

/** A key as the commands that waited for it leave it. */
export interface ChangedKey {
  readonly identity: KeyIdentity;
  /** The version that they ran on; 0: the key did not exist. */
  readonly version: number;
  /** Their load. */
  readonly load: number;
  readonly value: unknown;
  readonly size: number;
  /** When its life ends, in milliseconds since 1970; 0 = never. */
  readonly endsAfter: number;
}

/** What a line has of its key beside the commands: all of its value, only the end of its life, or neither. */
export type Written = "value" | "end" | "nothing";

/** More than a key, or a short value, takes with the numbers around it. */
const ROOM = 256;

/** Whole numbers below 256 as `writeAmount` has them. */
const AMOUNTS: readonly number[] = Array.from({ length: 256 }, (_, amount) => {
  const float = new DataView(new ArrayBuffer(8));
  float.setFloat64(0, amount);
  return float.getUint32(0, true);
});

/** So many numbers have room in four bytes. */
const FOUR_BYTES: number = 2 ** 28;

/**
 * Writes a line as a section of this kind; `false`: it is not the usual one, and nothing was written. `content`: the
 * value, if it is encoded already.
 */
export function writeShortLine(
  w: Writer,
  kind: number,
  what: Written,
  key: ChangedKey,
  outcome: Outcome,
  content: Uint8Array | null,
): boolean {
  const { identity } = key;
  const load = AMOUNTS[key.load];
  const size = AMOUNTS[key.size];
  if (load === undefined || size === undefined || typeof identity !== "string") return false;
  w.reserve(2 * ROOM);
  const { view, length: start } = w;
  let at = putText(view, start + 2, identity, SHORT_TEXT_MAX - 1);
  // What begins with a zero is no text.
  if (at < 0 || (at > start + 4 && view.getUint8(start + 4) === 0)) return false;
  view.setUint8(start, kind);
  at = putSmall(view, putNumber(view, at, key.version), load);
  if (what !== "nothing") at = putNumber(view, putSmall(view, at, size), key.endsAfter);
  if (what === "value") at = putValue(w, at, key.value, content);
  else if (what === "end") {
    view.setUint16(at, 0);
    at += 2;
  }
  w.length = at;
  writeCommand(w, outcome);
  endPart(w, start + 2);
  return true;
}

function putValue(w: Writer, start: number, value: unknown, content: Uint8Array | null): number {
  const end = content === null ? putShort(w.view, start, value) : -1;
  if (end >= 0) return end;
  w.length = start;
  if (content === null) writeSizedValue(w, value);
  else writeSized(w, content);
  return w.length;
}

/** Writes a command of any line: who sent it, and what came of it. */
export function writeCommand(w: Writer, { sender, request, result }: Outcome): void {
  w.reserve(ROOM);
  const { view } = w;
  const at = putNumber(view, putSmall(view, w.length, sender.position), request);
  view.setUint8(at, 0);
  if (typeof result === "number") {
    w.length = at + 2;
    writeNumber(w, result);
    view.setUint8(at + 1, w.length - at - 2);
    return;
  }
  const end = putShort(view, at + 1, result);
  w.length = end < 0 ? at : end;
  if (end < 0) writeOutcome(w, result);
}

/** Puts a value behind its length and returns the place behind it; below 0: it is not short. */
function putShort(view: DataView, at: number, value: unknown): number {
  if (typeof value === "string") return putText(view, at, value, NATIVE_FROM - 1);
  const tag = tagOf(value);
  if (tag < 0) return -1;
  view.setUint16(at, 1 | (tag << 8), true);
  return at + 2;
}

/** The byte of a value that takes no more; below 0 for any other. */
function tagOf(value: unknown): number {
  if (value === undefined) return TAG.undefined;
  if (value === null) return TAG.null;
  if (typeof value === "boolean") return value ? TAG.true : TAG.false;
  const isTiny = typeof value === "number" && value > 0 && value <= TINY_INTEGER_MAX;
  return isTiny && value % 1 === 0 ? value : -1;
}

/** As `putShort` for a text of so many characters at most. */
function putText(view: DataView, start: number, text: string, lengthMax: number): number {
  const { length } = text;
  if (length > lengthMax) return -1;
  view.setUint16(start, (length + 1) | ((SHORT_TEXT | length) << 8), true);
  return putLatin1(view, start + 2, text) ? start + 2 + length : -1;
}

/** Puts a whole number below 2^53 as `writeLong` does, and returns the place behind it. */
function putNumber(view: DataView, at: number, value: number): number {
  return value < FOUR_BYTES ? putSmall(view, at, value | 0) : putLong(view, at, value);
}

/** The same for one that has room in four bytes, all of which it writes over. */
function putSmall(view: DataView, at: number, value: number): number {
  if (value < 128) {
    view.setUint8(at, value);
    return at + 1;
  }
  const more = value < 1 << 14 ? 1 : value < 1 << 21 ? 2 : 3;
  view.setInt32(at, spread(value) | (0x80_8080 >> (24 - 8 * more)), true);
  return at + 1 + more;
}

/** The same for any other, as times are. */
function putLong(view: DataView, at: number, value: number): number {
  const high = (value / FOUR_BYTES) | 0;
  view.setInt32(at, spread((value - high * FOUR_BYTES) | 0) | 0x8080_8080, true);
  return putSmall(view, at + 4, high);
}

/** Seven bits of a number in each of four bytes. */
function spread(bits: number): number {
  const low = (bits & 0x7f) | ((bits << 1) & 0x7f00);
  return low | ((bits << 2) & 0x7f_0000) | ((bits << 3) & 0x7f00_0000);
}
