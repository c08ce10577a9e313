/** Data types for native shards. */
import type { Page } from "./pages.ts";

/** A cursor over a point-in-time view of a shard, which keeps accepting writes. */
export interface NativeShardCursor {
  /** The exclusive end of the shard's hash range. */
  readonly end: number;
  /** The shard's total key count. */
  readonly keys: number;
  /**
   * Returns about `maxBytes` of records, or null at the end. A page may be empty if it spans many
   * expired keys. See "Shard buffers" in docs/internals/boundary.md.
   */
  next(maxBytes: number): Page;
  /** Ends the cursor, and frees the view's memory and snapshot files. */
  close(): void;
}

/** The status of a native shard. */
export interface NativeShardInfo {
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
  /** The active transfer's number (or 0), its hash range, and the other shard's group (or 0). */
  readonly transfer: number;
  readonly movingStart: number;
  readonly movingEnd: number;
  readonly peer: number;
  /** For an outgoing transfer, the value of `changes` when it began. */
  readonly since: number;
  /** The total number of key changes. */
  readonly changes: number;
  /** Index of the last applied entry. */
  readonly applied: number;
  /** The latest entry timestamp, in Unix ms. */
  readonly time: number;
  /** Whether releases without the eviction fence cannot read the state. */
  readonly isExtended: boolean;
  /** The hash below which all keys are in the ordered index; 0 without an index. */
  readonly indexedBelow: number;
}

/** The frequently used fields of a shard's status. */
export type NativeShardSummary = Pick<
  NativeShardInfo,
  "start" | "end" | "time" | "applied" | "keys" | "size"
>;

/** Limits on an expiry batch's keys and value bytes. Used only if above the engine's defaults. */
export type ExpiryLimits = readonly [keys: number, bytes: number];

/** A key's record as of its last refresh. */
export interface TrackedRecord {
  /** Returns the record, in the format of `findRecord`. */
  record(): Buffer | null;
  /** Frees the native memory, which V8's garbage collector does not account for. */
  forget(): void;
}

/** A point-in-time snapshot of a shard, which keeps accepting writes. */
export interface NativeShardState {
  /** Index of the last entry in the snapshot. */
  readonly index: number;
  /** The next piece, or null after the last one. @throws `DATA_CORRUPTED` */
  next(): Buffer | null;
}

/** The size of a range's handoff state: unacknowledged results and pending hook events. */
export interface HandoffSize {
  /** The approximate size in bytes. */
  readonly bytes: number;
  /** The unacknowledged results, by sender. */
  readonly senders: readonly UnacknowledgedResults[];
}

/** One node's unacknowledged results in a range. */
export interface UnacknowledgedResults {
  readonly node: number;
  readonly incarnation: number;
  /** The results are dropped once all requests below this number are acknowledged. */
  readonly settled: number;
  /** The shard's time at the last entry that mentioned the node, in Unix ms. */
  readonly heardAt: number;
  /** The approximate size in bytes. */
  readonly bytes: number;
}
