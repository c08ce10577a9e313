/** Scans a legacy shard for a backup. */
import { Writer } from "../../base/codec/index.ts";
import { BACKUP_PIECE_BYTES } from "../../base/limits.ts";
import type { ShardEntry } from "../protocol/entry.ts";
import { writeEntry } from "../protocol/entry-codec.ts";
import type { BackupScan, EntriesPiece } from "../protocol/hosted-shard.ts";
import type { ShardState } from "./state.ts";
import { StateView } from "./view.ts";

/**
 * Encodes the owned entries as of the start of the scan, regardless of later commands and
 * transfers. Frozen entries, buffered entries and tombstones are skipped.
 *
 * An entry that is about to change is encoded early and buffered, which takes at most one encoded
 * copy of the shard.
 */
export class LegacyBackupScan implements BackupScan {
  readonly start: number;
  readonly end: number;
  readonly keys: number;
  private readonly pieceBytes: number;
  private readonly view: StateView;
  private readonly writer = new Writer();
  /** Full pieces that have not been requested yet. */
  private readonly ready: EntriesPiece[] = [];
  private count = 0;
  private ended = false;

  /** The shard must own the hash `from`. `pieceBytes` is approximate. */
  constructor(state: ShardState, from: number, pieceBytes: number = BACKUP_PIECE_BYTES) {
    this.pieceBytes = pieceBytes;
    this.start = from;
    this.end = state.end;
    this.keys = state.keys;
    this.view = new StateView(state, (entry) => this.take(entry));
  }

  next(): EntriesPiece | null {
    const isFull = () => this.ready.length > 0;
    while (!this.ended && !isFull()) {
      if (!this.view.walk(isFull)) this.close();
    }
    return this.ready.shift() ?? (this.count > 0 ? this.cut() : null);
  }

  close(): void {
    this.ended = true;
    this.view.close();
  }

  private take(entry: ShardEntry): void {
    if (entry.hash < this.start || entry.hash >= this.end || entry.value === undefined) return;
    writeEntry(this.writer, entry);
    this.count++;
    // Changing entries also arrive between `next` calls, so the size is bounded here.
    if (this.writer.length >= this.pieceBytes) this.ready.push(this.cut());
  }

  private cut(): EntriesPiece {
    const piece = { count: this.count, entries: this.writer.copy() };
    this.writer.reset();
    this.count = 0;
    return piece;
  }
}
