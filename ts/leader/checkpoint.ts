/**
 * A key as some commands of its line left it: what is gone back to when a later one fails, and what its
 * value is made anew of. So an object that a command returned, and the program may have kept, is never
 * that of the key.
 *
 * A key writes over its checkpoint: what is made for each command and lives until the next one grows old for
 * V8, and costs more to collect than the command did to run.
 */
import { largeMapsEncoded } from "../codec/encoder.ts";
import { TAG } from "../codec/tags.ts";
import { decodeValue, writtenValue } from "../codec/value.ts";
import { copyBytes, hasBytes } from "../codec/writer.ts";
import type { Alarms } from "../shard/alarms.ts";

/** What the commands of a line have made of a key so far, beside its value. */
export interface LineSoFar {
  readonly count: number;
  readonly size: number;
  readonly load: number;
  readonly isChanged: boolean;
  readonly endsAfter: number;
  readonly alarmsAfter: Alarms | null;
}

const NO_BYTES = new Uint8Array(0);
/** Up to so many bytes it is worth having a value twice, and room for it to grow. */
const SMALL_BYTES_MAX: number = 16 * 1024;
const SPARE_BYTES = 32;

/** See the head of this file. */
export class Checkpoint {
  /** How many commands of the line. */
  at = 0;
  size = 0;
  load = 0;
  isChanged = false;
  endsAfter = 0;
  alarmsAfter: Alarms | null = null;
  /** The value, encoded, until it is another. */
  encoded: Uint8Array = NO_BYTES;
  /** Has it a large Map, and no object in two places? Only then is it worth a try to part it. */
  mayBeParted = false;
  /** What that is the beginning of. */
  private room: Uint8Array = NO_BYTES;
  /** The size with which that very value is committed; below 0: it may be another. */
  private sizeCommitted = -1;

  /** Is the value here? If not, it is that which the parts have, or the engine. */
  get hasValue(): boolean {
    return this.encoded !== NO_BYTES;
  }

  /** Is it no loss to keep the value here while the key has it as an object too? */
  get isSmall(): boolean {
    return this.encoded.length <= SMALL_BYTES_MAX;
  }

  /** Are value and size those that are committed? Then commands have changed nothing of them. */
  get isCommitted(): boolean {
    return this.size === this.sizeCommitted;
  }

  /** They are from now on. */
  committed(): void {
    this.sizeCommitted = this.size;
  }

  /** The value, made anew. */
  decode(): unknown {
    return decodeValue(this.encoded);
  }

  /** Takes a value in. @throws when it cannot be stored, and has the former one then */
  keep(value: unknown): void {
    const largeMaps = largeMapsEncoded();
    const written = writtenValue(value);
    this.mayBeParted = largeMapsEncoded() > largeMaps && written.bytes[0] !== TAG.referencesFollow;
    if (this.sizeCommitted >= 0 && hasBytes(written, this.encoded)) return;
    const { bytes, length } = written;
    this.sizeCommitted = -1;
    if (length !== this.encoded.length) this.resize(length);
    copyBytes(bytes, length, this.encoded, 0);
  }

  private resize(length: number): void {
    if (length > this.room.length || this.room.length > SMALL_BYTES_MAX + SPARE_BYTES) {
      const spare = this.hasValue && length <= SMALL_BYTES_MAX ? SPARE_BYTES : 0;
      this.room = new Uint8Array(length + spare);
    }
    this.encoded = length === this.room.length ? this.room : this.room.subarray(0, length);
  }

  /** The value is not here any more. */
  drop(): void {
    this.sizeCommitted = -1;
    this.room = NO_BYTES;
    this.encoded = NO_BYTES;
  }

  /** Notes how far a line has come. */
  note({ count, size, load, isChanged, endsAfter, alarmsAfter }: LineSoFar): void {
    this.at = count;
    this.size = size;
    this.load = load;
    this.isChanged = isChanged;
    this.endsAfter = endsAfter;
    this.alarmsAfter = alarmsAfter;
  }
}
