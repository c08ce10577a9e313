/** Reads a native shard for a backup. */
import { writeValue } from "../../../base/codec/index.ts";
import { Writer, writeBytes } from "../../../base/codec/writer.ts";
import { BACKUP_PIECE_BYTES } from "../../../base/limits.ts";
import type { NativeShardCursor } from "../../../replica/addon/engine-types.ts";
import { andThen, type MaybePromise } from "../../../replica/addon/pages.ts";
import { DELETED_AT, writeBackupEntryHeader } from "../../protocol/entry-codec.ts";
import type { EntryChunk } from "../../protocol/scan.ts";

const HEAD_BYTES = 32;

/** Converts a point-in-time view of a shard to backup entries, page by page. */
export class BackupReader {
  /** Entries that have expired at this time are left out. */
  now = 0;
  private readonly reading: NativeShardCursor;
  /** So are those from this hash onward. */
  private readonly end: number;
  private readonly writer = new Writer();

  constructor(reading: NativeShardCursor, end: number) {
    this.reading = reading;
    this.end = end;
  }

  /** Returns the next piece, which may be empty, or `null` at the end. */
  next(): MaybePromise<EntryChunk | null> {
    const page = this.reading.next(BACKUP_PIECE_BYTES);
    return andThen(page, (read) => read && this.pieceOf(read));
  }

  private pieceOf(read: Buffer): EntryChunk {
    const { writer } = this;
    writer.reset();
    let count = 0;
    for (let at = 0, end = 0; at < read.length; at = end) {
      end = at + HEAD_BYTES + read.readUInt32LE(at + 8) + read.readUInt32LE(at + 12);
      const ends = read.readDoubleLE(at + 24);
      if (read.readUInt32LE(at) >= this.end || (ends !== 0 && ends <= this.now)) continue;
      this.write(read, at, end);
      count++;
    }
    return { count, entries: writer.copy() };
  }

  close(): void {
    this.reading.close();
  }

  /** Writes an entry in the format of `writeEntry`. */
  private write(read: Buffer, at: number, end: number): void {
    const { writer } = this;
    const key = at + HEAD_BYTES;
    const isDeleted = read.readUInt32LE(at + 12) === 0;
    writeBackupEntryHeader(writer, {
      hash: read.readUInt32LE(at),
      fingerprint: read.readInt32LE(at + 4),
      size: read.readDoubleLE(at + 16),
      ends: isDeleted ? DELETED_AT : read.readDoubleLE(at + 24),
    });
    writeBytes(writer, read.subarray(key, end));
    if (isDeleted) writeValue(writer, undefined);
  }
}
