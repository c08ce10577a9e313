/** Encodes, decodes and copies arguments, values and results. */

import { messageOf, RaftKVError } from "../errors.ts";
import { decode } from "./decoder.ts";
import { describePath, Encoding, encode, type OnDropped, UNCLONABLE } from "./encoder.ts";
import { isPrimitive } from "./kind.ts";
import { withLegacyRules } from "./legacy-rules.ts";
import { writeNumber } from "./number.ts";
import { copyPlain, copyUnchecked, freeze, isConstant } from "./plain-copy.ts";
import { corrupted, Reader } from "./reader.ts";
import { TAG } from "./tags.ts";
import { detachString, writeText } from "./text.ts";
import { LimitReached, Writer } from "./writer.ts";

export { isPrimitive };

// Shorter strings cannot fail partway, so they need no rollback.
const SHORT = 64;

// Null while in use, because a getter may start a nested encoding.
let idle: Encoding | null = new Encoding();

/** Writes a value. On failure, writes nothing and throws `DATA_CLONE` with the offending path. */
export function writeValue(w: Writer, value: unknown): void {
  if (typeof value === "string" && value.length < SHORT) {
    writeText(w, value);
    return;
  }
  if (typeof value === "number") {
    writeNumber(w, value);
    return;
  }
  const start = w.length;
  const encoding = idle ?? new Encoding();
  idle = null;
  try {
    encode(w, value, encoding, 0);
    if (encoding.seen.shared) markReferences(w, start);
  } catch (error) {
    w.length = start;
    throw toCloneError(value, error);
  } finally {
    encoding.clear();
    idle = encoding;
  }
}

/** Like `writeValue`, but stops soon after `bytesMax`. It then writes nothing and returns `false`. */
export function writeValueWithin(w: Writer, value: unknown, bytesMax: number): boolean {
  const start = w.length;
  w.limit = start + bytesMax;
  try {
    writeValue(w, value);
    if (w.length <= w.limit) return true;
  } catch (error) {
    if (!(error instanceof LimitReached)) throw error;
  } finally {
    w.limit = Number.POSITIVE_INFINITY;
  }
  w.length = start;
  return false;
}

/**
 * Writes a value for a snapshot, which must not fail. Each unclonable part is replaced with
 * `undefined` and reported to `onDropped`.
 */
export function writeValueLenient(w: Writer, value: unknown, onDropped: OnDropped): void {
  withLegacyRules(() => writeLeniently(w, value, new Encoding(), onDropped));
}

function writeLeniently(w: Writer, value: unknown, encoding: Encoding, onDropped: OnDropped): void {
  const start = w.length;
  encoding.dropped = onDropped;
  try {
    encode(w, value, encoding, 0);
    if (encoding.seen.shared) markReferences(w, start);
  } catch (error) {
    if (error instanceof RaftKVError) throw error;
    w.length = start;
    encoding.clear();
    encoding.dropped = onDropped;
    encoding.drop(w, "an object that cannot be read");
  }
}

/** Writes a value for comparison across nodes: leniently, and without error stacks. */
export function writeComparableValue(w: Writer, value: unknown): void {
  withLegacyRules(() => writeWithoutStacks(w, value));
}

function writeWithoutStacks(w: Writer, value: unknown): void {
  const start = w.length;
  const encoding = idle ?? new Encoding();
  idle = null;
  try {
    encoding.stacks = false;
    encode(w, value, encoding, 0);
    if (encoding.seen.shared) markReferences(w, start);
  } catch {
    w.length = start;
    const lenient = new Encoding();
    lenient.stacks = false;
    writeLeniently(w, value, lenient, () => undefined);
  } finally {
    encoding.clear();
    idle = encoding;
  }
}

/** Fully encodes a value to validate it. Returns the error message, or `null`. */
export function validateEncodable(value: unknown): string | null {
  const w = freeWriter();
  try {
    writeValue(w, value);
    return null;
  } catch (error) {
    return messageOf(error);
  }
}

/** A string for comparing arbitrary values by content. */
export function comparableText(value: unknown): string {
  const w = freeWriter();
  writeComparableValue(w, value);
  return w.text.toString("latin1", 0, w.length);
}

/** Whether an encoding is in progress. Code called by a getter must then use another writer. */
export function isEncoding(): boolean {
  return idle === null;
}

/** Reads a value. Throws `DATA_CORRUPTED` for bytes that are no encoded value. */
export function readValue(r: Reader): unknown {
  try {
    return decode(r);
  } catch (error) {
    if (error instanceof RaftKVError) throw error;
    throw corrupted("a value cannot be made", r.at, error);
  }
}

const scratch = new Writer();
const scratchReader = new Reader();

/** Returns an empty writer that is not in use. */
function freeWriter(): Writer {
  const w = isEncoding() ? new Writer() : scratch;
  w.reset();
  return w;
}

/** Encodes a value into a shared writer, which is valid until the next encoding. */
export function encodeToScratch(value: unknown): Writer {
  const w = freeWriter();
  writeValue(w, value);
  return w;
}

/** Encodes a value into a new array. */
export function encodeValue(value: unknown): Uint8Array {
  return encodeToScratch(value).copy();
}

/** Like `encodeValue`, but stops soon after `bytesMax` and returns `null`. */
export function encodeWithin(value: unknown, bytesMax: number): Uint8Array | null {
  const w = freeWriter();
  return writeValueWithin(w, value, bytesMax) ? w.copy() : null;
}

/** Encodes a value into shared memory, which is valid until the next encoding. */
export function encodeBorrowed(value: unknown): Uint8Array {
  const { bytes, length } = encodeToScratch(value);
  return bytes.subarray(0, length);
}

/** The slab size for short-lived encodings. */
const SHARED_BYTES = 16 * 1024;
const SHARED_LEFT_MIN = 512;
let shared = new Writer(SHARED_BYTES);

/**
 * Encodes a value that is needed only while a command is in flight. Such values share a slab,
 * because typed arrays above 64 bytes are allocated off-heap, which costs more than the encoding.
 */
export function encodePooled(value: unknown): Uint8Array {
  return encodePooledWithin(value, Number.POSITIVE_INFINITY) as Uint8Array;
}

/** Like `encodePooled`, but stops soon after `bytesMax` and returns `null`. */
export function encodePooledWithin(value: unknown, bytesMax: number): Uint8Array | null {
  if (isEncoding()) return encodeWithin(value, bytesMax);
  const start = shared.length;
  const fits = writeValueWithin(shared, value, bytesMax);
  const bytes = fits ? shared.bytes.subarray(start, shared.length) : null;
  // This also retires a slab that has grown to fit a large value.
  if (!fits || shared.length > SHARED_BYTES - SHARED_LEFT_MIN) shared = new Writer(SHARED_BYTES);
  return bytes;
}

/** The inverse of `encodeValue`. */
export function decodeValue(bytes: Uint8Array): unknown {
  scratchReader.reset(bytes, 0);
  return readValue(scratchReader);
}

/** Decodes a message without copying its byte arrays. The input must not change afterwards. */
export function decodeMessage(bytes: Uint8Array): unknown {
  const reader = new Reader(bytes);
  reader.isZeroCopy = true;
  return readValue(reader);
}

/** Deep-copies a value as if it were stored and read back. Throws `DATA_CLONE`. */
export function copyValue<T>(value: T): T {
  if (isPrimitive(value)) return value;
  return (copyPlain(value as object) ?? decodeValue(encodeToScratch(value).bytes)) as T;
}

/** Like `copyValue`, but returns `TOO_LARGE` instead of copying more than `bytesMax`. */
export function copyWithin<T>(value: T, bytesMax: number): T | typeof TOO_LARGE {
  if (isPrimitive(value)) return value;
  const copy = copyPlain(value as object, bytesMax, bytesMax);
  if (copy !== undefined) return copy as T;
  const w = freeWriter();
  return writeValueWithin(w, value, bytesMax) ? (decodeValue(w.bytes) as T) : TOO_LARGE;
}

/**
 * Captures a value's current content for `copyCaptured`. Returns `TOO_LARGE` if it may exceed
 * `bytesMax`. A value with more than `partsMax` parts is kept encoded, off the V8 heap. For
 * `isRetained`, see `copyPlain`.
 */
export function captureValue(
  value: unknown,
  bytesMax: number,
  partsMax?: number,
  isRetained?: boolean,
): unknown {
  if (typeof value === "string") {
    if (2 * value.length > bytesMax) return TOO_LARGE;
    return isRetained ? detachString(value) : value;
  }
  if (isPrimitive(value) && typeof value !== "bigint") return value;
  const copy = copyPlain(value as object, bytesMax, partsMax, isRetained);
  if (copy !== undefined) return copy;
  const bytes = encodePooledWithin(value, bytesMax);
  return bytes === null ? TOO_LARGE : new EncodedCapture(bytes);
}

/** Returns a fresh copy of a captured value. */
export function copyCaptured(captured: unknown): unknown {
  if (isPrimitive(captured)) return captured;
  return captured instanceof EncodedCapture
    ? decodeValue(captured.bytes)
    : copyUnchecked(captured as object);
}

/** Like `copyCaptured`, but returns a shared, frozen capture as it is. */
export function copyUnlessShared(captured: unknown): unknown {
  return Object.isExtensible(captured) ? copyCaptured(captured) : captured;
}

/** Freezes a capture for sharing if its original is immutable. Returns whether it did. */
export function shareCaptured(value: unknown, captured: unknown): boolean {
  if (Object.isExtensible(value) || isPrimitive(captured) || captured === TOO_LARGE) return false;
  if (captured instanceof EncodedCapture || !isConstant(value)) return false;
  freeze(captured);
  return true;
}

/** The size of a capture that is kept encoded, or 0. Decoding it takes more memory than it has. */
export function encodedCaptureBytes(captured: unknown): number {
  return captured instanceof EncodedCapture ? captured.bytes.length : 0;
}

/** Encodes a captured value. */
export function encodeCaptured(captured: unknown): Uint8Array {
  return captured instanceof EncodedCapture ? captured.bytes : encodeValue(captured);
}

/** A capture in encoded form, used when `copyPlain` does not apply. */
class EncodedCapture {
  readonly bytes: Uint8Array;

  constructor(bytes: Uint8Array) {
    this.bytes = bytes;
  }
}

/** The capture of a value that may exceed the size limit. */
export const TOO_LARGE: unique symbol = Symbol("too large");

// References are rare and known only at the end, so the marker is inserted afterwards.
function markReferences(w: Writer, start: number): void {
  w.reserve(1);
  w.bytes.copyWithin(start + 1, start, w.length);
  w.bytes[start] = TAG.referencesFollow;
  w.length++;
}

/** Creates the `DATA_CLONE` error. A second, lenient encoding locates the offending part. */
export function toCloneError(value: unknown, error: unknown): RaftKVError {
  if (error instanceof RaftKVError) return error;
  let problem: string | undefined;
  const w = new Writer();
  try {
    writeLeniently(w, value, new Encoding(), (path, kind) => {
      // The rest of the value may be of any size.
      w.limit = 0;
      problem ??= `${describePath(path)} is ${kind}`;
    });
  } catch {
    // The second pass has stopped, or it failed too and the path stays unknown.
  }
  return new RaftKVError(
    "DATA_CLONE",
    `The value cannot be copied: ${problem ?? "a part of it could not be read"}. ` +
      "Pass plain data that the structured clone algorithm supports.",
    { cause: error === UNCLONABLE ? undefined : error },
  );
}
