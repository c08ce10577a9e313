/** Reads a native shard for a backup. */
import { writeValue } from "../../../base/codec/index.ts";
import { Writer, writeBytes } from "../../../base/codec/writer.ts";
import { BACKUP_PIECE_BYTES } from "../../../base/limits.ts";
import type { NativeShardCursor } from "../../../replica/addon/engine-types.ts";
import { andThen, type MaybePromise } from "../../../replica/addon/pages.ts";
import { DELETED_AT, writeBackupEntryHeader } from "../../protocol/entry-codec.ts";

const HEAD_BYTES = 32;

/** A batch of concatenated, encoded entries. */
interface EntriesPiece {
  readonly count: number;
  readonly entries: Uint8Array;
}

/** Converts a point-in-time view of a shard to backup entries, page by page. */
export class BackupReader {
  readonly start: number;
  readonly end: number;
  /** The shard's key count when the scan began: an upper bound on its entries. */
  readonly keys: number;
  /** The shard's change counter when the scan began. */
  readonly changes: number;
  /** Set if it has only the changes since a mark. */
  readonly delta: { readonly isUnchanged: boolean } | undefined;
  private readonly reading: NativeShardCursor;
  private readonly writer = new Writer();

  constructor(reading: NativeShardCursor, from: number) {
    this.reading = reading;
    this.start = from;
    this.end = reading.end;
    this.keys = reading.keys;
    this.changes = reading.changes;
    this.delta = reading.isDelta ? { isUnchanged: reading.isUnchanged } : undefined;
  }

  /** Returns the next piece, which may be empty, or `null` at the end. */
  next(): MaybePromise<EntriesPiece | null> {
    const page = this.reading.next(BACKUP_PIECE_BYTES);
    return andThen(page, (read) => read && this.pieceOf(read));
  }

  private pieceOf(read: Buffer): EntriesPiece {
    const { writer } = this;
    writer.reset();
    let count = 0;
    for (let at = 0; at < read.length; count++) at = this.write(read, at);
    return { count, entries: writer.copy() };
  }

  close(): void {
    this.reading.close();
  }

  /** Writes an entry in the format of `writeEntry` and returns the next entry's offset. */
  private write(read: Buffer, at: number): number {
    const { writer } = this;
    const key = at + HEAD_BYTES;
    const valueBytes = read.readUInt32LE(at + 12);
    const end = key + read.readUInt32LE(at + 8) + valueBytes;
    const isDeleted = valueBytes === 0;
    writeBackupEntryHeader(writer, {
      hash: read.readUInt32LE(at),
      fingerprint: read.readInt32LE(at + 4),
      size: read.readDoubleLE(at + 16),
      ends: isDeleted ? DELETED_AT : read.readDoubleLE(at + 24),
    });
    writeBytes(writer, read.subarray(key, end));
    if (isDeleted) writeValue(writer, undefined);
    return end;
  }
}
