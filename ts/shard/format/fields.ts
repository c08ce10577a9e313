/** Varints (unsigned LEB128) and other field encodings of native log entries. */
import { type Reader, readByte, readLength } from "../../base/codec/reader.ts";
import { writeValue } from "../../base/codec/value.ts";
import { type Writer, writeByte, writeBytes, writeVarint } from "../../base/codec/writer.ts";
import { EncodedResult, Refusal, type Result } from "../../replica/machine/machine.ts";

/** Writes a non-negative integer below 2^53. */
export function writeLong(w: Writer, value: number): void {
  let rest = value;
  while (rest > 0xffff_ffff) {
    writeByte(w, (rest % 128) + 128);
    rest = Math.floor(rest / 128);
  }
  writeVarint(w, rest);
}

/** Reads a varint below 2^53. */
export function readLong(r: Reader): number {
  let value = 0;
  for (let unit = 1; ; unit *= 128) {
    const byte = readByte(r);
    value += (byte & 127) * unit;
    if (byte < 128) return value;
  }
}

const float = new DataView(new ArrayBuffer(8));

/** Reads a number written by `writeAmount`. */
export function readAmount(r: Reader): number {
  let low = 0;
  let high = 0;
  for (let shift = 0; ; shift += 7) {
    const byte = readByte(r);
    const bits = byte & 127;
    if (shift < 32) low |= bits << shift;
    if (shift > 25) high |= shift < 32 ? bits >>> (32 - shift) : bits << (shift - 32);
    if (byte < 128) break;
  }
  float.setUint32(0, low, true);
  float.setUint32(4, high, true);
  return float.getFloat64(0, false);
}

/** Writes a finite, non-negative double as a varint of its byte-reversed bits. */
export function writeAmount(w: Writer, value: number): void {
  if (value === 0) {
    writeByte(w, 0);
    return;
  }
  float.setFloat64(0, value, false);
  writeVarint64(w, float.getUint32(0, true), float.getUint32(4, true));
}

/** Writes a 64-bit varint from its two 32-bit halves. */
export function writeVarint64(w: Writer, lower: number, upper: number): void {
  let [low, high] = [lower >>> 0, upper >>> 0];
  while (high > 0) {
    writeByte(w, (low & 127) | 128);
    low = ((low >>> 7) | (high << 25)) >>> 0;
    high >>>= 7;
  }
  writeVarint(w, low);
}

const OUTCOME = { value: 0, failed: 1, rejected: 2 } as const;

/** Starts a length-prefixed field. Returns the offset to pass to `endSized`. */
export function beginSized(w: Writer): number {
  writeByte(w, 0);
  return w.length;
}

/** Fills in the length of a field started by `beginSized`. */
export function endSized(w: Writer, start: number): void {
  const length = w.length - start;
  if (length < 128) {
    w.bytes[start - 1] = length;
    return;
  }
  // Only one byte was reserved for the length, so the content has to move.
  const more = length < 2 ** 14 ? 1 : length < 2 ** 21 ? 2 : length < 2 ** 28 ? 3 : 4;
  w.reserve(more);
  w.bytes.copyWithin(start + more, start, w.length);
  w.length = start - 1;
  writeVarint(w, length);
  w.length += length;
}

/** Writes length-prefixed bytes. */
export function writeSized(w: Writer, bytes: Uint8Array): void {
  writeVarint(w, bytes.length);
  writeBytes(w, bytes);
}

/** Reads length-prefixed bytes, without copying them. */
export function readSized(r: Reader): Uint8Array {
  const length = readLength(r, 1);
  r.at += length;
  return r.bytes.subarray(r.at - length, r.at);
}

/** Writes a length-prefixed value. */
export function writeSizedValue(w: Writer, value: unknown): void {
  const start = beginSized(w);
  writeValue(w, value);
  endSized(w, start);
}

/** Writes a command's result, preceded by its kind. */
export function writeOutcome(w: Writer, result: Result): void {
  if (result instanceof EncodedResult) {
    writeByte(w, OUTCOME.value);
    writeSized(w, result.bytes);
  } else if (result instanceof Refusal) {
    writeByte(w, result.code === "COMMAND_FAILED" ? OUTCOME.failed : OUTCOME.rejected);
    writeSized(w, Buffer.from(result.message));
  } else {
    writeByte(w, OUTCOME.value);
    writeSizedValue(w, result);
  }
}
