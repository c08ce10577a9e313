/** What the native engine tells of a shard whose state it keeps. */
import type { Page } from "./pages.ts";

/** What a shard had at one moment, from a hash on, while it goes on. */
export interface KeptShardReading {
  /** The hash behind the last one that the shard owned. */
  readonly end: number;
  /** How many keys it had in all. */
  readonly keys: number;
  /**
   * The next keys, of about so many bytes; none among many whose life has ended, and null after the last one.
   * Each has, as 4 little-endian bytes
   * each, its hash, its fingerprint, and the lengths of key and value; its size and the end of its life, a
   * double each; and then key and value, encoded.
   */
  next(maxBytes: number): Page;
}

/** How a shard stands whose state the engine keeps. */
export interface KeptShardStanding {
  /** The owned range; `start` = `end` when nothing is owned. */
  readonly start: number;
  readonly end: number;
  readonly status:
    | "uninitialised"
    | "serving"
    | "copying"
    | "handed over"
    | "drained"
    | "awaiting"
    | "extending";
  readonly keys: number;
  readonly size: number;
  /** The transfer that runs here, or 0; what moves; and the group of the other shard, or 0. */
  readonly transfer: number;
  readonly movingStart: number;
  readonly movingEnd: number;
  readonly peer: number;
  /** How often keys had changed when the transfer began, if it moves keys away. */
  readonly since: number;
  /** How often keys have changed. */
  readonly changes: number;
  /** Index of the last entry that the shard has. */
  readonly applied: number;
  /** The latest time that an entry had, in milliseconds since 1970. */
  readonly time: number;
}

/** What is often needed of that. */
export type ShardReach = Pick<
  KeptShardStanding,
  "start" | "end" | "time" | "applied" | "keys" | "size"
>;

/** So many keys of which something is due are wanted at once, with so many bytes of values, if that is more than usual. */
export type Portion = readonly [keys: number, bytes: number];

/** A key as it was when it was last looked at. */
export interface SeenRecord {
  /** What `findRecord` would have given then. */
  record(): Buffer | null;
  /** Gives the memory back, of which V8 knows nothing. */
  forget(): void;
}

/** The state of a shard at one moment, while it goes on. */
export interface KeptShardState {
  /** Index of the last entry in it. */
  readonly index: number;
  /** The next piece, or null after the last one. @throws `DATA_CORRUPTED` */
  next(): Buffer | null;
}

/** What would go along with the keys of a range: results, and what a hook is to be told. */
export interface Luggage {
  /** About how many bytes that is. */
  readonly bytes: number;
  /** The nodes that have results among it. */
  readonly senders: readonly Unsettled[];
}

/** The results that one node has in a range. */
export interface Unsettled {
  readonly node: number;
  readonly incarnation: number;
  /** They go once all its requests below this one are settled. */
  readonly settled: number;
  /** The shard's time when an entry last named it, in milliseconds since 1970. */
  readonly heardAt: number;
  /** About how many bytes they take. */
  readonly bytes: number;
}
