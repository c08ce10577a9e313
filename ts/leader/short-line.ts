/**
 * Writes the usual line in one go: one command on a key that is a short text. It has the bytes that the parts have one
 * by one, in half the time where value and result are short as well.
 */
import type { KeyIdentity } from "../codec/key.ts";
import { writeNumber } from "../codec/number.ts";
import { SHORT_TEXT, SHORT_TEXT_MAX, TAG, TINY_INTEGER_MAX } from "../codec/tags.ts";
import { NATIVE_FROM } from "../codec/text.ts";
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

/** More than a key, or a short value, takes with the numbers around it. */
const ROOM = 256;

/** Whole numbers below 256 as `writeAmount` has them. */
const AMOUNTS: readonly number[] = Array.from({ length: 256 }, (_, amount) => {
  const float = new DataView(new ArrayBuffer(8));
  float.setFloat64(0, amount);
  return float.getUint32(0, true);
});

/**
 * Writes a line as a section of this kind; `false`: it is not the usual one, and nothing was written. `content`: the
 * value, if it is encoded already.
 */
export function writeShortLine(
  w: Writer,
  kind: number,
  isSet: boolean,
  { identity, version, load, value, size, endsAfter }: ChangedKey,
  outcome: Outcome,
  content: Uint8Array | null,
): boolean {
  const [loadNumber, sizeNumber] = [AMOUNTS[load], AMOUNTS[size]];
  if (loadNumber === undefined || sizeNumber === undefined || typeof identity !== "string")
    return false;
  // What begins like this is no text.
  if (identity.charCodeAt(0) === 0) return false;
  w.reserve(2 * ROOM);
  const { bytes, length: start } = w;
  let at = putText(bytes, start + 2, identity, SHORT_TEXT_MAX - 1);
  if (at < 0) return false;
  bytes[start] = kind;
  at = putNumber(bytes, at, version);
  at = putNumber(bytes, at, loadNumber);
  if (isSet) {
    w.length = putNumber(bytes, putNumber(bytes, at, sizeNumber), endsAfter);
    at = content === null ? putShort(bytes, w.length, value) : -1;
    if (at < 0) {
      if (content === null) writeSizedValue(w, value);
      else writeSized(w, content);
      at = w.length;
    }
  }
  w.length = at;
  writeCommand(w, outcome);
  endPart(w, start + 2);
  return true;
}

/** Writes a command of any line: who sent it, and what came of it. */
export function writeCommand(w: Writer, { sender, request, result }: Outcome): void {
  w.reserve(ROOM);
  const { bytes } = w;
  w.length = putNumber(bytes, putNumber(bytes, w.length, sender.position), request);
  bytes[w.length] = 0;
  if (typeof result === "number") {
    const start = w.length + 2;
    w.length = start;
    writeNumber(w, result);
    bytes[start - 1] = w.length - start;
    return;
  }
  const end = putShort(bytes, w.length + 1, result);
  if (end < 0) writeOutcome(w, result);
  else w.length = end;
}

/** Puts a value behind its length and returns the place behind it; below 0: it is not short. */
function putShort(bytes: Uint8Array, at: number, value: unknown): number {
  if (typeof value === "string") return putText(bytes, at, value, NATIVE_FROM - 1);
  bytes[at] = 1;
  if (value === undefined) bytes[at + 1] = TAG.undefined;
  else if (value === null) bytes[at + 1] = TAG.null;
  else if (typeof value === "boolean") bytes[at + 1] = value ? TAG.true : TAG.false;
  else if (typeof value === "number" && value > 0 && value <= TINY_INTEGER_MAX && value % 1 === 0)
    bytes[at + 1] = value;
  else return -1;
  return at + 2;
}

/** The same for a text of so many characters at most. */
function putText(bytes: Uint8Array, start: number, text: string, lengthMax: number): number {
  const { length } = text;
  if (length > lengthMax) return -1;
  let at = start;
  bytes[at++] = length + 1;
  bytes[at++] = SHORT_TEXT | length;
  for (let place = 0; place < length; place++) {
    const code = text.charCodeAt(place);
    if (code > 0xff) return -1;
    bytes[at++] = code;
  }
  return at;
}

/** Puts a whole number below 2^53 as `writeLong` does, and returns the place behind it. */
function putNumber(bytes: Uint8Array, start: number, value: number): number {
  if (value > 0x7fff_ffff) return putLong(bytes, start, value);
  let at = start;
  let rest = value | 0;
  for (; rest > 127; rest >>= 7) bytes[at++] = (rest & 127) | 128;
  bytes[at++] = rest;
  return at;
}

/** As times are, which stand in many lines: the lowest four groups of bits in one go. */
function putLong(bytes: Uint8Array, start: number, value: number): number {
  const high = (value / 2 ** 28) | 0;
  const low = (value - high * 2 ** 28) | 0;
  bytes[start] = (low & 127) | 128;
  bytes[start + 1] = ((low >> 7) & 127) | 128;
  bytes[start + 2] = ((low >> 14) & 127) | 128;
  bytes[start + 3] = (low >> 21) | 128;
  return putNumber(bytes, start + 4, high);
}
