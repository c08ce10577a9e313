/**
 * How much of a range is asked for, and on its way, at a time. Callers wait behind all of that, so it is little: more only where
 * ways are long anyhow, or where callers write so much that the copy would not end, and only as far as there is room.
 */
import {
  TRANSFER_AHEAD_TIMES,
  TRANSFER_BUSY_ARRIVAL_MS,
  TRANSFER_BYTES_PER_MS,
  TRANSFER_CHUNK_BYTES,
  TRANSFER_CHUNK_ENTRIES,
  TRANSFER_CHUNK_KEYS_MAX,
  TRANSFER_FIRST_CHUNK_BYTES,
  TRANSFER_INSTALLS_AT_ONCE,
  TRANSFER_INSTALLS_BYTES,
  TRANSFER_KEYS_PER_CHANGE,
  TRANSFER_SHORT_MS,
} from "../limits.ts";
import type { Capacity, Passage } from "./capacity.ts";

/** Callers write in bursts, of which so much is still counted with each further chunk. */
const FADING = 0.75;

/** For how many bytes a chunk counts: a short key takes as long to move as one of those that fill a chunk. */
export function weightOf(bytes: number, keys: number): number {
  return Math.max(bytes, (keys * TRANSFER_CHUNK_BYTES) / TRANSFER_CHUNK_ENTRIES);
}

/** A chunk that is asked for. */
export interface AskedChunk extends Passage {
  readonly bytes: number;
  /** The sender has answered with so many bytes and keys. One of an earlier release may not say its changes, or what it has logged. */
  given(bytes: number, keys: number, changes?: number, logged?: number): void;
}

/** See the head of this file. */
export class CopyPace {
  private readonly elapsed: () => number;
  private readonly capacity: Capacity;
  private readonly since: number;
  /** The first chunks are small: a process that never moved a range runs cold code for them. */
  private early: number = TRANSFER_FIRST_CHUNK_BYTES;
  /** The largest chunk for this transfer's own way, which may be thinner than those of the others. */
  private most: number = 8 * TRANSFER_CHUNK_BYTES;
  private fastestMs: number | undefined;
  /** What a step without keys took, or a chunk that was faster. */
  private stepMs = 0;
  /** What the sender's last answer took, and each key in it. */
  private readMs = 0;
  private keyBytes = weightOf(0, 1);
  /** The share of its weight that it had in bytes: only these take room on the way. */
  private density = 1;
  /** The sender's number of changes, and how much that grows while a chunk is on its way. */
  private changes: number | undefined;
  private written = 0;
  /** The bytes that it has logged, and the weight of what callers leave to be moved from one of its answers to the next. */
  private logged = 0;
  private writtenPerRead = 0;

  /** For a transfer that begins now. */
  constructor(elapsed: () => number, capacity: Capacity) {
    this.elapsed = elapsed;
    this.capacity = capacity;
    this.since = elapsed();
  }

  /** With so many bytes on their way into the receiver no further chunk is asked for. */
  get window(): number {
    const ofWay = (this.fastestMs ?? this.stepMs) * TRANSFER_BYTES_PER_MS;
    return Math.min(Math.max(ofWay, this.ofCallers, TRANSFER_CHUNK_BYTES), TRANSFER_INSTALLS_BYTES);
  }

  private get ofCallers(): number {
    const written = this.changes === undefined ? TRANSFER_CHUNK_KEYS_MAX : this.written;
    return written * TRANSFER_KEYS_PER_CHANGE * this.keyBytes;
  }

  /** Times a step that brings no keys, until what is returned is called: no chunk will take less. */
  timeStep(): () => void {
    const answered = this.capacity.timeStep();
    return () => {
      this.stepMs = answered();
    };
  }

  /** The chunk that is asked for now, of so many bytes at least. */
  next(least = 0): AskedChunk {
    const [asked, before] = [this.elapsed(), this.changes];
    const isEarly = this.early < TRANSFER_CHUNK_BYTES && asked - this.since < TRANSFER_SHORT_MS;
    const bytes = Math.max(least, isEarly ? this.early : Math.max(this.grown(), this.ahead()));
    if (isEarly) this.early *= 2;
    const passage = this.capacity.take(Math.ceil(bytes * this.density));
    return {
      bytes,
      given: (length, keys, changes, logged = 0) => {
        this.readMs = this.elapsed() - asked;
        if (keys > 0) {
          this.keyBytes = weightOf(length, keys) / keys;
          this.density = length / weightOf(length, keys);
        }
        this.noteWrites(changes, logged);
      },
      end: (arrived) => {
        passage.end(arrived);
        const tookMs = this.elapsed() - asked;
        if (!isEarly) this.most = (bytes * 2 * this.capacity.arrivalMs) / tookMs;
        if (arrived > 0) {
          this.fastestMs = Math.min(this.fastestMs ?? tookMs, tookMs);
          this.stepMs = Math.min(this.stepMs, tookMs);
        }
        if (before === undefined || this.changes === undefined) return;
        this.written = Math.max(this.changes - before, this.written * FADING);
      },
    };
  }

  private noteWrites(changes: number | undefined, logged: number): void {
    if (changes !== undefined && this.changes !== undefined) {
      const count = changes - this.changes;
      const weight = Math.min(count * this.keyBytes, weightOf(logged - this.logged, count));
      this.writtenPerRead = Math.max(weight, this.writtenPerRead * FADING);
    }
    this.changes = changes;
    this.logged = logged;
  }

  /** Reads follow one another, and each waits behind the callers however small it is: it has to bring more than they write meanwhile. */
  private ahead(): number {
    const needed = this.writtenPerRead * TRANSFER_AHEAD_TIMES;
    const room = this.capacity.freeIfBusy / this.density;
    const most = (this.most * TRANSFER_BUSY_ARRIVAL_MS) / this.capacity.arrivalMs;
    return Math.floor(Math.min(needed, room, most, TRANSFER_INSTALLS_BYTES / 2));
  }

  private grown(): number {
    // Large chunks cost memory, and a sender that answers at once fills the window with small ones.
    const ofWay = (Math.max(this.readMs, this.stepMs) * TRANSFER_BYTES_PER_MS) / 2;
    const needed = Math.max(ofWay, this.ofCallers / TRANSFER_INSTALLS_AT_ONCE);
    // Half of the room is left to the next chunk, which may be another transfer's.
    const room = Math.min(this.window, this.capacity.free / this.density) / 2;
    const bytes = Math.min(needed, room, this.most, this.keyBytes * TRANSFER_CHUNK_KEYS_MAX);
    return Math.max(Math.floor(bytes), TRANSFER_CHUNK_BYTES);
  }
}
