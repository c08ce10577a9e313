/** A growing buffer that the codecs write into; it keeps its memory between uses. */
import { RaftKVError } from "../errors.ts";
import { WRITER_BYTES_MAX } from "../limits.ts";

const INITIAL_BYTES = 1024;

/** The most that a codec reserves beyond what it writes. */
const RESERVE_SLACK_BYTES = 1024;

/** Thrown by a writer that would have to grow beyond its `limit`. */
export class LimitReached extends RaftKVError {
  constructor() {
    super("DATA_CLONE", "The value is too large.");
  }
}

/** A growable output buffer. Its content is the first `length` bytes of `bytes`. */
export class Writer {
  /** Replaced on growth, so do not hold it across a write. Its length is a multiple of 4. */
  bytes: Uint8Array;
  /** The same memory as 32-bit words; replaced along with `bytes`. */
  words: Int32Array;
  /** The same memory for numbers at any byte; replaced along with `bytes`. */
  view: DataView;
  /** The same memory as a Buffer, whose methods copy text natively; replaced along with `bytes`. */
  text: Buffer;
  /** Number of bytes written. */
  length: number;
  /** The length beyond which it does not grow. Memory that it already has may still be filled. */
  limit: number = Number.POSITIVE_INFINITY;

  constructor(initialBytes: number = INITIAL_BYTES) {
    const memory = new ArrayBuffer(Math.max(64, (initialBytes + 3) & ~3));
    this.bytes = new Uint8Array(memory);
    this.words = new Int32Array(memory);
    this.view = new DataView(memory);
    this.text = Buffer.from(memory);
    this.length = 0;
  }

  /** Ensures capacity for `count` more bytes. */
  reserve(count: number): void {
    if (this.length + count > this.bytes.length) this.grow(count);
  }

  /** Discards the content but keeps the memory. */
  reset(): void {
    this.length = 0;
  }

  /** Returns a copy of the content. */
  copy(): Uint8Array {
    return this.bytes.slice(0, this.length);
  }

  private grow(count: number): void {
    const needed = this.length + count;
    if (needed > this.limit + RESERVE_SLACK_BYTES) throw new LimitReached();
    if (needed > WRITER_BYTES_MAX) {
      throw new RaftKVError(
        "DATA_CLONE",
        `The value is too large: encoded it exceeds ${WRITER_BYTES_MAX} bytes. Store it in parts.`,
      );
    }
    const size = Math.min(WRITER_BYTES_MAX, Math.max(needed, this.bytes.length * 2));
    const memory = new ArrayBuffer((size + 3) & ~3);
    const bytes = new Uint8Array(memory);
    bytes.set(this.bytes.subarray(0, this.length));
    this.bytes = bytes;
    this.words = new Int32Array(memory);
    this.view = new DataView(memory);
    this.text = Buffer.from(memory);
  }
}

/** Writes an unsigned 32-bit varint (LEB128). */
export function writeVarint(w: Writer, value: number): void {
  w.reserve(5);
  const bytes = w.bytes;
  let at = w.length;
  let rest = value;
  while (rest > 127) {
    bytes[at++] = (rest & 127) | 128;
    rest >>>= 7;
  }
  bytes[at++] = rest;
  w.length = at;
}

/** Writes a byte. */
export function writeByte(w: Writer, value: number): void {
  w.reserve(1);
  w.bytes[w.length++] = value;
}

/** Writes bytes as they are. */
export function writeBytes(w: Writer, bytes: Uint8Array): void {
  w.reserve(bytes.length);
  copyBytes(bytes, bytes.length, w.bytes, w.length);
  w.length += bytes.length;
}

/** Copies the first `length` bytes of `from` to offset `start` of `to`. */
export function copyBytes(from: Uint8Array, length: number, to: Uint8Array, start: number): void {
  const isAll = length === from.length;
  // For short inputs a loop beats `set`, especially if that needs a `subarray`.
  if (length >= (isAll ? 32 : 96)) to.set(isAll ? from : from.subarray(0, length), start);
  else for (let at = 0; at < length; at++) to[start + at] = from[at] as number;
}

/** Whether the writer's content equals these bytes. */
export function hasBytes(w: Writer, bytes: Uint8Array): boolean {
  const { length } = bytes;
  if (length !== w.length) return false;
  // A loop beats the native call for short inputs, and for those that differ early.
  const looped = length < 96 ? length : 32;
  for (let at = 0; at < looped; at++) if (w.bytes[at] !== bytes[at]) return false;
  return looped === length || w.text.compare(bytes, 0, length, 0, length) === 0;
}

/** A longer length takes all five bytes of a varint, which leaves no room for padding. */
const PADDED_LENGTH_MAX = 2 ** 28 - 1;

/** Writes a length with a final zero byte, a mark that does not change the number. */
export function writePaddedVarint(w: Writer, length: number): void {
  writeVarint(w, length);
  if (length > PADDED_LENGTH_MAX) return;
  w.bytes[w.length - 1] = (w.bytes[w.length - 1] as number) | 0x80;
  writeByte(w, 0);
}
