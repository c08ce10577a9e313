/** Sizes the chunks and the in-flight window of one range copy. */
import {
  TRANSFER_BUSY_ARRIVAL_MS,
  TRANSFER_CHUNK_BYTES,
  TRANSFER_CHUNK_ENTRIES,
  TRANSFER_INSTALLS_AT_ONCE,
  TRANSFER_INSTALLS_BYTES,
} from "../../base/limits.ts";
import type { Reservation, TransferCapacity } from "./capacity.ts";

/** Size of a transfer's first chunk. Each further chunk doubles, up to the limit. */
const TRANSFER_FIRST_CHUNK_BYTES = 1024;
/** Time after which a transfer stops using small initial chunks. */
const TRANSFER_SLOW_START_MS = 50;
/** Bytes that a transfer keeps in flight per millisecond of its fastest chunk's latency. */
const TRANSFER_BYTES_PER_MS: number = 32 * 1024;
/** Keys that a transfer may keep in flight per concurrent write by callers. */
const TRANSFER_KEYS_PER_CHANGE = 4;
/** Approximate cap on the keys in a chunk that grows to keep up with writes. */
const TRANSFER_CHUNK_KEYS_MAX = 4_096;
/** Smallest chunk, as a multiple of the writes that callers make between two chunks. */
const TRANSFER_CATCH_UP_FACTOR = 2;

/** The per-chunk decay of the peak write rate, which smooths bursts. */
const WRITE_RATE_DECAY = 0.75;

/** A chunk's cost in bytes, with a minimum per key for the fixed overhead. */
export function weightOf(bytes: number, keys: number): number {
  return Math.max(bytes, (keys * TRANSFER_CHUNK_BYTES) / TRANSFER_CHUNK_ENTRIES);
}

/** A chunk that has been requested from the sender. */
export interface RequestedChunk extends Reservation {
  readonly bytes: number;
  /** Records the sender's reply. Legacy shards omit `changes` and `logged`. */
  recordReply(bytes: number, keys: number, changes?: number, logged?: number): void;
}

/**
 * Commands queue behind copy traffic, so the window is small. It grows, within the shared capacity,
 * only if latency is already high or writes would otherwise outpace the copy.
 *
 * A 4 MiB window copies in two thirds of the time but delays calls by 70-200 ms. Detaching chunk
 * buffers does not help: it only postpones the full GC.
 */
export class CopyWindow {
  private readonly elapsed: () => number;
  private readonly capacity: TransferCapacity;
  private readonly since: number;
  /** The first chunks are small: a process that never moved a range runs cold code for them. */
  private warmupBytes: number = TRANSFER_FIRST_CHUNK_BYTES;
  /** The chunk size limit for this transfer's link, which may be slower than the others. */
  private chunkBytesMax: number = 8 * TRANSFER_CHUNK_BYTES;
  private fastestMs: number | undefined;
  /** The base latency: that of a step without data, or of a faster chunk. */
  private stepMs = 0;
  /** The latency of the last read. */
  private readMs = 0;
  private keyBytes = weightOf(0, 1);
  /** The ratio of bytes to weight in the last chunk. Only bytes use link capacity. */
  private density = 1;
  /** The sender's change count. `written` is its growth during one chunk's flight. */
  private changes: number | undefined;
  private written = 0;
  /** The sender's logged bytes. `writtenPerRead` is the weight written between two reads. */
  private logged = 0;
  private writtenPerRead = 0;

  constructor(elapsed: () => number, capacity: TransferCapacity) {
    this.elapsed = elapsed;
    this.capacity = capacity;
    this.since = elapsed();
  }

  /** The in-flight weight at which no further chunk is requested. */
  get window(): number {
    const latencyBytes = (this.fastestMs ?? this.stepMs) * TRANSFER_BYTES_PER_MS;
    return Math.min(
      Math.max(latencyBytes, this.writeLoadBytes, TRANSFER_CHUNK_BYTES),
      TRANSFER_INSTALLS_BYTES,
    );
  }

  private get writeLoadBytes(): number {
    const written = this.changes === undefined ? TRANSFER_CHUNK_KEYS_MAX : this.written;
    return written * TRANSFER_KEYS_PER_CHANGE * this.keyBytes;
  }

  /** Measures the base latency on a step without data. Call the returned function on its reply. */
  timeStep(): () => void {
    const answered = this.capacity.timeStep();
    return () => {
      this.stepMs = answered();
    };
  }

  /** Sizes the next chunk, at `least` bytes or more, and reserves its capacity. */
  next(least = 0): RequestedChunk {
    const [startedAt, before] = [this.elapsed(), this.changes];
    const isEarly =
      this.warmupBytes < TRANSFER_CHUNK_BYTES && startedAt - this.since < TRANSFER_SLOW_START_MS;
    const bytes = Math.max(
      least,
      isEarly ? this.warmupBytes : Math.max(this.steadySize(), this.catchUpSize()),
    );
    if (isEarly) this.warmupBytes *= 2;
    const reservation = this.capacity.reserve(Math.ceil(bytes * this.density));
    return {
      bytes,
      recordReply: (length, keys, changes, logged = 0) => {
        this.readMs = this.elapsed() - startedAt;
        if (keys > 0) {
          this.keyBytes = weightOf(length, keys) / keys;
          this.density = length / weightOf(length, keys);
        }
        this.noteWrites(changes, logged);
      },
      end: (arrived) => {
        reservation.end(arrived);
        const tookMs = this.elapsed() - startedAt;
        if (!isEarly) this.chunkBytesMax = (bytes * 2 * this.capacity.arrivalMs) / tookMs;
        if (arrived > 0) {
          this.fastestMs = Math.min(this.fastestMs ?? tookMs, tookMs);
          this.stepMs = Math.min(this.stepMs, tookMs);
        }
        if (before === undefined || this.changes === undefined) return;
        this.written = Math.max(this.changes - before, this.written * WRITE_RATE_DECAY);
      },
    };
  }

  private noteWrites(changes: number | undefined, logged: number): void {
    if (changes !== undefined && this.changes !== undefined) {
      const count = changes - this.changes;
      const weight = Math.min(count * this.keyBytes, weightOf(logged - this.logged, count));
      this.writtenPerRead = Math.max(weight, this.writtenPerRead * WRITE_RATE_DECAY);
    }
    this.changes = changes;
    this.logged = logged;
  }

  /** Reads are sequential and queue behind commands, so each must outweigh the writes meanwhile. */
  private catchUpSize(): number {
    const needed = this.writtenPerRead * TRANSFER_CATCH_UP_FACTOR;
    const available = this.capacity.freeIfBusy / this.density;
    const most = (this.chunkBytesMax * TRANSFER_BUSY_ARRIVAL_MS) / this.capacity.arrivalMs;
    return Math.floor(Math.min(needed, available, most, TRANSFER_INSTALLS_BYTES / 2));
  }

  private steadySize(): number {
    // Large chunks cost memory, and a sender that answers at once fills the window with small ones.
    const latencyBytes = (Math.max(this.readMs, this.stepMs) * TRANSFER_BYTES_PER_MS) / 2;
    const needed = Math.max(latencyBytes, this.writeLoadBytes / TRANSFER_INSTALLS_AT_ONCE);
    // Leave half of the capacity for the next chunk, which may be another transfer's.
    const available = Math.min(this.window, this.capacity.free / this.density) / 2;
    const bytes = Math.min(
      needed,
      available,
      this.chunkBytesMax,
      this.keyBytes * TRANSFER_CHUNK_KEYS_MAX,
    );
    return Math.max(Math.floor(bytes), TRANSFER_CHUNK_BYTES);
  }
}
