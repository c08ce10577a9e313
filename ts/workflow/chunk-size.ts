/**
 * How much of a range is asked for at a time. Small chunks hold callers up least. But each takes a way to the sender and
 * back, and busy callers write more than that meanwhile: so those of a transfer that lasts grow, as far as there is room.
 */
import {
  TRANSFER_ARRIVAL_MS,
  TRANSFER_CHUNK_BYTES,
  TRANSFER_CHUNK_KEYS_MAX,
  TRANSFER_FIRST_CHUNK_BYTES,
  TRANSFER_NEAR_CHUNK_BYTES,
  TRANSFER_SHORT_MS,
} from "../limits.ts";
import type { Capacity, Passage } from "./capacity.ts";

/** A chunk that is asked for. */
export interface AskedChunk extends Passage {
  readonly bytes: number;
  /** The sender has answered, with so many bytes for so many keys. */
  given(bytes: number, keys: number): void;
}

/** See the head of this file. */
export class ChunkSize {
  private readonly elapsed: () => number;
  private readonly capacity: Capacity;
  private readonly since: number;
  /** The first chunks are small: a process that never moved a range runs cold code for them. */
  private early: number = TRANSFER_FIRST_CHUNK_BYTES;
  /** What this transfer's own way takes, which may be thinner than those of the others. */
  private most: number = 4 * TRANSFER_CHUNK_BYTES;
  /** More would hold callers up for no gain, as the sender's last answer has it. */
  private useful: number = TRANSFER_NEAR_CHUNK_BYTES;

  /** For a transfer that begins now. */
  constructor(elapsed: () => number, capacity: Capacity) {
    this.elapsed = elapsed;
    this.capacity = capacity;
    this.since = elapsed();
  }

  /** The chunk that is asked for now, of so many bytes at least. */
  next(least = 0): AskedChunk {
    const asked = this.elapsed();
    const lasts = asked - this.since > TRANSFER_SHORT_MS;
    const bytes = Math.max(least, lasts ? this.grown() : this.early);
    this.early = Math.min(2 * this.early, TRANSFER_CHUNK_BYTES);
    const passage = this.capacity.take(bytes);
    const end = (arrived: number): void => {
      passage.end(arrived);
      if (lasts) this.most = (bytes * 2 * TRANSFER_ARRIVAL_MS) / (this.elapsed() - asked);
    };
    const given = (length: number, keys: number): void => {
      const far = (this.elapsed() - asked) * TRANSFER_CHUNK_BYTES;
      const ofKeys = keys > 0 ? (length / keys) * TRANSFER_CHUNK_KEYS_MAX : this.useful;
      this.useful = Math.min(Math.max(far, TRANSFER_NEAR_CHUNK_BYTES), ofKeys);
    };
    return { bytes, given, end };
  }

  /** Half of the room is left to the next chunk, which may be another transfer's. */
  private grown(): number {
    const bytes = Math.min(this.capacity.free / 2, this.most, this.useful);
    return Math.max(Math.floor(bytes), TRANSFER_CHUNK_BYTES);
  }
}
