/** A position in bytes that the codecs read from; every read checks that the bytes are there. */

import { RaftKVError } from "../errors.ts";

const NO_BYTES = new Uint8Array(0);

/** Maps whose entries were left out of what is read, in their order, and where these would begin. */
export interface MapsElsewhere {
  readonly places: readonly number[];
  readonly maps: readonly Map<unknown, unknown>[];
  /** The one that comes next. */
  next: number;
}

/** Reads go from `at` onwards. */
export class Reader {
  /** What is read from. */
  bytes: Uint8Array;
  /** Where the next read starts. */
  at: number;
  /** `null`: nothing was left out. */
  elsewhere: MapsElsewhere | null = null;
  /** Are arrays of bytes in a value parts of these, and no copies? */
  lends = false;
  private buffer: Buffer | null = null;

  constructor(bytes: Uint8Array = NO_BYTES, at: number = 0) {
    this.bytes = bytes;
    this.at = at;
  }

  /** The same memory as a Buffer, whose methods make texts natively. */
  get text(): Buffer {
    const { bytes } = this;
    this.buffer ??= Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
    return this.buffer;
  }

  /** Goes on with other bytes. */
  reset(bytes: Uint8Array, at: number = 0): void {
    this.buffer = null;
    this.bytes = bytes;
    this.at = at;
  }
}

/** The error for bytes that no writer of this codec has written. */
export function corrupted(what: string, at: number, cause?: unknown): RaftKVError {
  return new RaftKVError(
    "DATA_CORRUPTED",
    `Encoded data is damaged: ${what} at byte ${at}. Keep the data directory for an examination; ` +
      "a replica that is rebuilt from another node is whole again.",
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

/** Reads what `writeVarint` wrote. */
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

/** Reads a length in units of `unit` bytes that have to follow, and steps over none of them. */
export function readLength(r: Reader, unit: number): number {
  const length = readVarint(r);
  if (length * unit > r.bytes.length - r.at) throw corrupted("a length is impossible", r.at);
  return length;
}
