/** Bounds-checked reading of encoded bytes. */

import { RaftKVError } from "../errors.ts";

const NO_BYTES = new Uint8Array(0);

/** The separately stored Maps of a chunked value, and their offsets, in order. */
export interface ExternalMaps {
  readonly places: readonly number[];
  readonly maps: readonly Map<unknown, unknown>[];
  /** The index of the next Map. */
  next: number;
}

/** A cursor in a byte array. */
export class Reader {
  bytes: Uint8Array;
  /** Where the next read starts. */
  at: number;
  /** Set only when decoding a chunked value. */
  externalMaps: ExternalMaps | null = null;
  /** Whether decoded byte arrays are views on `bytes` instead of copies. */
  isZeroCopy = false;

  constructor(bytes: Uint8Array = NO_BYTES, at: number = 0) {
    this.bytes = bytes;
    this.at = at;
  }

  /** Switches to another input. */
  reset(bytes: Uint8Array, at: number = 0): void {
    this.bytes = bytes;
    this.at = at;
  }
}

/** Creates the error for an invalid encoding. */
export function corrupted(what: string, at: number, cause?: unknown): RaftKVError {
  return new RaftKVError(
    "DATA_CORRUPTED",
    `Encoded data is damaged: ${what} at byte ${at}. Keep the data directory for diagnosis; ` +
      "rebuilding the replica from another node repairs it.",
    { cause },
  );
}

/** Steps over `count` bytes and returns where they start. */
export function take(r: Reader, count: number): number {
  const at = r.at;
  if (count > r.bytes.length - at) throw corrupted("it ends too early", at);
  r.at = at + count;
  return at;
}

/** Reads a byte. */
export function readByte(r: Reader): number {
  const byte = r.bytes[r.at];
  if (byte === undefined) throw corrupted("it ends too early", r.at);
  r.at++;
  return byte;
}

/** Reads an unsigned 32-bit varint. */
export function readVarint(r: Reader): number {
  let value = 0;
  for (let shift = 0; shift < 35; shift += 7) {
    const byte = readByte(r);
    value += (byte & 127) * 2 ** shift;
    if (byte < 128) {
      if (value > 0xffff_ffff) break;
      return value;
    }
  }
  throw corrupted("a length is impossible", r.at);
}

/** Reads a count and checks that at least `unit` bytes per item remain. */
export function readLength(r: Reader, unit: number): number {
  const length = readVarint(r);
  if (length * unit > r.bytes.length - r.at) throw corrupted("a length is impossible", r.at);
  return length;
}
