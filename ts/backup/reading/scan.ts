/** Reads the chunks and entries of scans. */
import { setTimeout as sleep } from "node:timers/promises";
import { type KeyIdentity, Reader } from "../../base/codec/index.ts";
import { RaftKVError } from "../../base/errors.ts";
import { BACKUP_OWNER_POLL_MS, HASH_END } from "../../base/limits.ts";
import { type EntryImage, readEntry } from "../../shard/protocol/entry-codec.ts";
import type { BackupSource, EntryChunk, OpenedRange, Registration } from "../ports.ts";
import { BatchSizer } from "./batch-sizer.ts";

/** Attempts to read a range whose scan is interrupted. */
const BACKUP_ATTEMPTS = 10;

/** A part of a scan. */
export interface ScannedEntries {
  readonly entries: readonly EntryImage[];
  /** The fraction of the hash space that has been read. */
  readonly done: number;
}

/**
 * Yields every key of a keyspace once, shard by shard. Unless the source is a snapshot, an
 * interrupted scan resumes after the last key, because the caller has acted on the earlier ones.
 */
export async function* scanEntries(
  source: BackupSource,
  keyspace: Registration,
  signal?: AbortSignal,
): AsyncGenerator<ScannedEntries, void, undefined> {
  const position = new Position();
  for (let failures = 0; position.hash < HASH_END;) {
    const range = await source.open(keyspace, position.hash);
    let isComplete = false;
    try {
      const { end } = range;
      for await (const chunk of fetchChunks(source, range, signal)) {
        const entries: EntryImage[] = [];
        for (const reader = new Reader(chunk.entries); reader.at < chunk.entries.length;) {
          const entry = readEntry(reader);
          if (entry.hash < end && position.isNew(entry)) entries.push(entry);
        }
        if (entries.length === 0) continue;
        failures = 0;
        yield { entries, done: position.hash / HASH_END };
      }
      position.moveTo(end);
      [isComplete, failures] = [true, 0];
    } catch (error) {
      if (++failures >= BACKUP_ATTEMPTS || !isRetryable(error)) throw error;
      await sleep(BACKUP_OWNER_POLL_MS);
    } finally {
      if (!isComplete) await source.close(range.reading).catch(() => undefined);
    }
  }
}

/** The hash at which a scan resumes, and the keys with that hash that it has yielded. */
class Position {
  hash = 0;
  private readonly seen = new Set<KeyIdentity>();

  moveTo(hash: number): void {
    if (hash !== this.hash) this.seen.clear();
    this.hash = hash;
  }

  /** Records an entry of a range, and returns whether it is yet to be yielded. */
  isNew({ hash, identity }: EntryImage): boolean {
    if (this.seen.has(identity)) return false;
    this.moveTo(hash);
    this.seen.add(identity);
    return true;
  }
}

/** Reads an open scan to its end. */
export async function* fetchChunks(
  source: BackupSource,
  { reading }: Pick<OpenedRange, "reading">,
  signal: AbortSignal | undefined,
): AsyncGenerator<EntryChunk, void, undefined> {
  const sizer = new BatchSizer();
  signal?.throwIfAborted();
  for (;;) {
    const begun = performance.now();
    const next = await source.next(reading, sizer.size);
    if (next === null) return;
    const chunks = [next, ...(next.further ?? [])];
    sizer.record(chunks.length, Math.max(1, performance.now() - begun));
    for (const chunk of chunks) {
      yield chunk;
      signal?.throwIfAborted();
    }
    if (next.isLast) return;
  }
}

/** Local disk errors would recur, so they are not retried. */
export function isRetryable(error: unknown): boolean {
  return error instanceof RaftKVError && error.action === "retry" && error.code !== "BACKUP_FAILED";
}
