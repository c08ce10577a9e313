/** Reads fields from a buffer of engine events. */

import { EVENT } from "./frames.ts";

const TWO_32 = 0x1_0000_0000;

/** A buffer of events. `at` is the word offset of the next event. */
export interface EventBuffer {
  readonly bytes: Uint8Array;
  readonly words: Int32Array;
  readonly floats: DataView;
  /** When the buffer was received, from `performance.now()`. */
  readonly receivedAt: number;
  at: number;
}

/** Wraps the bytes without copying them. */
export function toEventBuffer(bytes: Uint8Array): EventBuffer {
  const { buffer, byteOffset, length } = bytes;
  return {
    bytes,
    words: new Int32Array(buffer, byteOffset, length >> 2),
    floats: new DataView(buffer, byteOffset, length),
    receivedAt: performance.now(),
    at: 0,
  };
}

/** Reads a 64-bit integer below 2^53 at a word offset. */
export function readLong(words: Int32Array, at: number): number {
  return (words[at + 1] as number) * TWO_32 + ((words[at] as number) >>> 0);
}

/** Reads length-prefixed bytes. The result is a view into the buffer. */
export function readBytes(from: Pick<EventBuffer, "bytes" | "words">, at: number): Uint8Array {
  const start = (at + 1) * 4;
  return from.bytes.subarray(start, start + (from.words[at] as number));
}

/** Reads a length-prefixed UTF-8 string. */
export function readUtf8(from: EventBuffer, at: number): string {
  return new TextDecoder().decode(readBytes(from, at));
}

/** A copy of the whole event whose payload starts at word `payload`, in a buffer of its own. */
export function copyEvent({ words, bytes }: EventBuffer, payload: number): Uint8Array {
  const start = payload - EVENT.rest;
  const length = words[start + EVENT.length] as number;
  return new Uint8Array(bytes.subarray(start * 4, start * 4 + length));
}
