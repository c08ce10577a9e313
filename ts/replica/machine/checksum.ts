/** The checksum with which replicas compare their states. */
import { writeComparableValue } from "../../base/codec/value.ts";
import { Writer } from "../../base/codec/writer.ts";

/** Scratch memory that a checksum pass retains between values. */
const CHECKSUM_MEMORY_KEPT_BYTES = 1024 * 1024;

/** A 64-bit sum of per-part hashes, and therefore independent of the order of the parts. */
export class Checksum {
  /** The buffer for the next part. */
  writer = new Writer();
  private low = 0;
  private high = 0;

  /** Adds the writer's content as one part and resets the writer. */
  addWritten(): void {
    const { writer } = this;
    const { length } = writer;
    // Pad the last word with zeros.
    writer.reserve(4);
    writer.bytes.fill(0, length, length + 3);
    const { words } = writer;
    let low = 0x9747b28c;
    let high = 0x3c6ef372;
    for (let at = 0; at < length; at += 4) {
      const word = words[at >> 2] as number;
      low = Math.imul(low ^ word, 0x85ebca6b);
      low ^= low >>> 15;
      high = Math.imul(((high << 13) | (high >>> 19)) + word, 0x9e3779b1);
    }
    this.low = (this.low + scramble(low ^ length)) | 0;
    this.high = (this.high + scramble(high + length)) | 0;
    if (writer.bytes.length > CHECKSUM_MEMORY_KEPT_BYTES) this.writer = new Writer();
    else writer.reset();
  }

  /** Adds a value as a part. */
  addValue(value: unknown): void {
    writeComparableValue(this.writer, value);
    this.addWritten();
  }

  /** The sum so far as 16 hexadecimal digits. */
  toString(): string {
    return hexadecimal(this.high) + hexadecimal(this.low);
  }
}

/** The finaliser of MurmurHash3. */
export function scramble(value: number): number {
  let mixed = value;
  mixed = Math.imul(mixed ^ (mixed >>> 16), 0x85ebca6b);
  mixed = Math.imul(mixed ^ (mixed >>> 13), 0xc2b2ae35);
  return mixed ^ (mixed >>> 16);
}

function hexadecimal(value: number): string {
  return (value >>> 0).toString(16).padStart(8, "0");
}
