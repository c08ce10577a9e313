/** The messages of a scan, which reads a shard's entries as bytes. Field names are wire format. */
import { ARGUMENT_BYTES_MAX, BACKUP_PIECE_BYTES } from "../../base/limits.ts";

/** Encoded entries in the shard transfer format. */
export interface EntryChunk {
  readonly count: number;
  readonly entries: Uint8Array;
}

/** A scan's next chunk, followed by `further` ones if requested. */
export interface ChunkBatch extends EntryChunk {
  readonly further?: readonly EntryChunk[] | undefined;
  /** Whether this batch ends the scan. */
  readonly isLast?: boolean | undefined;
}

/**
 * Asks for the changes since an earlier snapshot. A leader that does not remember it sends the whole
 * range. Either way, keys that have expired are included until they are deleted.
 */
export interface ChangeBase {
  /** That snapshot's mark, or 0 for none. */
  readonly since: number;
  /** The marks that the shards should go on remembering, beside that of this snapshot. */
  readonly kept: readonly number[];
}

/** Whether a chunk must be streamed in parts. */
export function isLargeChunk(entries: Uint8Array): boolean {
  return entries.length + 4 > ARGUMENT_BYTES_MAX + BACKUP_PIECE_BYTES;
}
