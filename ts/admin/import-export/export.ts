/** Reads a keyspace through the backup interface, and formats it as JSON Lines. */
import { setTimeout as sleep } from "node:timers/promises";
import { type KeyIdentity, Reader } from "../../base/codec/index.ts";
import { RaftKVError } from "../../base/errors.ts";
import { BACKUP_OWNER_POLL_MS, HASH_END } from "../../base/limits.ts";
import { describeKey } from "../../shard/module/describe.ts";
import { type EntryImage, readEntry } from "../../shard/protocol/entry-codec.ts";
import type { BackupSource, OpenedRange, SourceKeyspace } from "../backup-file/ports.ts";
import { BACKUP_ATTEMPTS, fetchChunks, isRetryable } from "../backup-file/save.ts";
import { formatRecord } from "./record.ts";

/** Whole lines of an export. */
export interface ExportedLines {
  readonly text: string;
  readonly count: number;
  /** The fraction of the hash space that has been read. */
  readonly done: number;
}

/**
 * Yields every key of a keyspace once, shard by shard. Output cannot be taken back, so an
 * interrupted scan resumes after the last key instead of restarting, as a backup's does.
 */
export async function* exportLines(
  source: BackupSource,
  keyspace: SourceKeyspace,
  signal?: AbortSignal,
): AsyncGenerator<ExportedLines, void, undefined> {
  const position = new Position();
  for (let failures = 0; position.hash < HASH_END; ) {
    const range = await source.open(keyspace, position.hash, true);
    const end = ownedEnd(range, keyspace);
    let [hasYielded, isComplete] = [false, false];
    try {
      for await (const { entries } of fetchChunks(source, range, () => undefined, signal)) {
        const lines: string[] = [];
        for (const reader = new Reader(entries); reader.at < entries.length; ) {
          const entry = readEntry(reader);
          if (entry.hash < end && position.isNew(entry, range)) lines.push(lineOf(entry));
        }
        if (lines.length === 0) continue;
        [hasYielded, failures] = [true, 0];
        yield { text: lines.join(""), count: lines.length, done: position.hash / HASH_END };
      }
      position.moveTo(end);
      [isComplete, failures] = [true, 0];
    } catch (error) {
      const canResume = range.isSorted === true || !hasYielded;
      if (++failures >= BACKUP_ATTEMPTS || !canResume || !isRetryable(error)) throw error;
      await sleep(BACKUP_OWNER_POLL_MS);
    } finally {
      if (!isComplete) await source.close(range.reading).catch(() => undefined);
    }
  }
}

/** The hash at which an export resumes, and the keys with that hash that it already has. */
class Position {
  hash = 0;
  private readonly exported = new Set<KeyIdentity>();

  moveTo(hash: number): void {
    if (hash !== this.hash) this.exported.clear();
    this.hash = hash;
  }

  /** Records an entry of a scan, and returns whether it is yet to be exported. */
  isNew({ hash, identity }: EntryImage, { isSorted }: OpenedRange): boolean {
    if (this.exported.has(identity)) return false;
    if (isSorted !== true) return true;
    this.moveTo(hash);
    this.exported.add(identity);
    return true;
  }
}

/** A shard that was recovered from before its split has stale copies of its neighbour's keys. */
function ownedEnd({ start, end, overlaps }: OpenedRange, { shards }: SourceKeyspace): number {
  const next = overlaps ? shards?.find((shard) => shard.start > start) : undefined;
  return Math.min(end, next?.start ?? end);
}

function lineOf(entry: EntryImage): string {
  try {
    return `${formatRecord(entry)}\n`;
  } catch (cause) {
    const isTooLong = cause instanceof RangeError || Object(cause).code === "ERR_STRING_TOO_LONG";
    if (!isTooLong) throw cause;
    const message = `the value of ${describeKey(entry.key)} is too large for a line of JSON: use raft-kv backup`;
    throw new RaftKVError("DATA_CLONE", message, { cause });
  }
}
