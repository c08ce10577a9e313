/** Hash ranges and shard statuses; see docs/internals/range-transfer.md. */
import { HASH_END } from "../../base/limits.ts";

/** A range of hashes, end excluded. */
export interface HashRange {
  readonly start: number;
  readonly end: number;
}

/** The role of a shard in a range transfer. These strings are stored and transmitted. */
export type StatusName =
  "uninitialised" | "serving" | "copying" | "handedOver" | "drained" | "awaiting" | "extending";

/** A status as plain data, for snapshots, checksums and the `status` read. */
export interface StatusImage {
  readonly type: StatusName;
  readonly transfer?: number;
  readonly start?: number;
  readonly end?: number;
  /** The other group of the transfer. */
  readonly peer?: number;
  readonly since?: number;
  readonly clock?: number;
  readonly index?: number;
  readonly ordered?: true;
  /** Absent while copying, because the count may be incomplete. */
  readonly tally?: TallyImage;
}

/** The count, total size and checksum of a set of entries, as plain data. */
export interface TallyImage {
  readonly count: number;
  /** In units of 2^-32. */
  readonly size: bigint;
  readonly low: number;
  readonly high: number;
}

/** Whether a hash range is valid and non-empty. */
export function isRange({ start, end: limit }: HashRange): boolean {
  return isHash(start) && Number.isInteger(limit) && limit > start && limit <= HASH_END;
}

function isHash(value: unknown): boolean {
  return Number.isInteger(value) && (value as number) >= 0 && (value as number) < HASH_END;
}
