/** Creates a backup. */

import { setTimeout as sleep } from "node:timers/promises";
import { parseLocation } from "../../base/backup-location.ts";
import { RaftKVError } from "../../base/errors.ts";
import { BACKUP_OWNER_POLL_MS, HASH_END } from "../../base/limits.ts";
import type { HashRange } from "../../shard/protocol/status.ts";
import { TRANSACTION_IDS_KEYSPACE } from "../../shard/protocol/transaction-record.ts";
import { BatchSizer } from "./batch-sizer.ts";
import { selectKeyspaces, toBackupError } from "./common.ts";
import { withCut } from "./cut.ts";
import type { IdStore } from "./id-store.ts";
import { type LostShard, lostShards, saveLost } from "./lost.ts";
import { type OpenedBackup, withBackup } from "./open.ts";
import type {
  BackupSource,
  ClusterDescription,
  EntryChunk,
  OpenedRange,
  Registration,
  SourceKeyspace,
} from "./ports.ts";
import { filterRange } from "./range-filter.ts";
import type { BackupOptions, BackupView } from "./types.ts";
import { BackupWriter, type KeyspaceWriter } from "./writer.ts";

/** Attempts to back up a range whose stream is interrupted. */
export const BACKUP_ATTEMPTS = 10;

/** Writes a backup that holds no partial transaction. */
export async function saveBackup(
  source: BackupSource,
  location: string,
  options: BackupOptions = {},
): Promise<BackupView> {
  const { lostFrom, signal } = options;
  // Before the cluster is asked, so that a wrong location is the first thing reported.
  parseLocation(location);
  if (lostFrom === undefined) return save(source, location, undefined, options);
  return withBackup(lostFrom, { signal }, (earlier) => save(source, location, earlier, options));
}

async function save(
  source: BackupSource,
  location: string,
  earlier: OpenedBackup | undefined,
  options: BackupOptions,
): Promise<BackupView> {
  const { signal } = options;
  const cluster = await source.describe();
  const keyspaces = selectToSave(cluster, options.keyspaces);
  const lost = await lostShards(keyspaces, earlier, options);
  const { ids } = source;
  const writer = await BackupWriter.create(location, signal);
  try {
    const isSaved = await withCut(source, { cluster, keyspaces, lost, signal }, async (pinned) => {
      // The cut may hold the cluster's first transaction with an ID, but not that ID.
      const isCut = pinned !== source;
      if (isCut && !hasTransactionIds(cluster) && hasTransactionIds(await source.describe()))
        return false;
      await writer.reset();
      await saveKeyspaces(pinned, writer, keyspaces, lost, { ...options, ids });
      return true;
    });
    if (isSaved) return await writer.finish(cluster, options.keyspaces === undefined);
  } catch (error) {
    throw toBackupError(signal, error);
  } finally {
    await writer.close();
  }
  // The next description has that keyspace, so this happens once.
  return save(source, location, earlier, options);
}

function hasTransactionIds({ keyspaces }: Pick<ClusterDescription, "keyspaces">): boolean {
  return keyspaces.some(({ name }) => name === TRANSACTION_IDS_KEYSPACE);
}

/** A restore takes a transaction whose ID the backup lacks for a later one, so they always come along. */
function selectToSave(
  { keyspaces, omitted }: ClusterDescription,
  names: readonly string[] | undefined,
): readonly SourceKeyspace[] {
  const missing = omitted?.find(({ name }) => names?.includes(name));
  if (missing !== undefined) {
    const message = `${missing.name} cannot be backed up: ${missing.reason}`;
    throw new RaftKVError("BACKUP_FAILED", message, { action: "fix", outcome: "not applied" });
  }
  const wanted =
    names?.length && hasTransactionIds({ keyspaces })
      ? [...names, TRANSACTION_IDS_KEYSPACE]
      : names;
  return selectKeyspaces(keyspaces, wanted, "the cluster");
}

/**
 * Saves each keyspace range by range. Each range runs from the next unsaved hash to the end of the
 * shard that owns it, so the ranges cover the hash space despite concurrent splits and merges.
 */
async function saveKeyspaces(
  source: BackupSource,
  writer: BackupWriter,
  wanted: readonly SourceKeyspace[],
  lost: readonly LostShard[],
  { onProgress, signal, ids }: BackupOptions & { readonly ids: IdStore | undefined },
): Promise<void> {
  let keys = 0;
  for (const [at, keyspace] of wanted.entries()) {
    const file = await writer.begin(keyspace);
    const reportProgress = (hash: number) => {
      const done = (at + hash / HASH_END) / wanted.length;
      onProgress?.({ step: "save", keyspace: keyspace.name, keys: keys + file.count, done });
    };
    const holes = lost.filter((shard) => shard.keyspace === keyspace.name);
    const read = keyspace.shards.filter(({ start }) => holes.every((hole) => hole.start !== start));
    for (let from = 0; from < HASH_END;) {
      const hole = holes.find(({ start, end }) => start <= from && from < end);
      const end = read.find(({ start }) => start > from)?.start ?? HASH_END;
      const bounds = { start: from, end };
      if (hole === undefined)
        from = await saveRange(source, file, keyspace, bounds, reportProgress, signal);
      else from = await saveLost(file, { ...hole, start: from }, signal);
      reportProgress(from);
    }
    keys += file.count;
    await writer.end(keyspace, ids);
  }
}

/**
 * Writes one range, and returns the start of the next. A shard that overlaps others is clipped to
 * `end`. An interrupted scan is restarted, or the whole file if it could not be rolled back.
 */
async function saveRange(
  source: BackupSource,
  file: KeyspaceWriter,
  keyspace: Registration,
  { start: from, end }: HashRange,
  reportProgress: (hash: number) => void,
  signal: AbortSignal | undefined,
): Promise<number> {
  const { restarts } = file;
  for (let attempt = 1; ; attempt++) {
    signal?.throwIfAborted();
    const opened = await source.open(keyspace, from);
    // Only after reopening the interrupted range, so that an error names it and not the first one.
    if (file.restarts > restarts) {
      await source.close(opened.reading).catch(() => undefined);
      return 0;
    }
    const range = opened.overlaps ? { ...opened, end: Math.min(opened.end, end) } : opened;
    try {
      const before = file.count;
      const onChunk = () => {
        const part = Math.min(1, (file.count - before) / Math.max(1, range.keys));
        reportProgress(from + (range.end - from) * part);
      };
      const chunks = fetchChunks(source, range, onChunk, signal);
      await file.range(range, range.end < opened.end ? filterRange(range, chunks) : chunks);
      return range.end;
    } catch (error) {
      await source.close(range.reading).catch(() => undefined);
      if (Math.max(attempt, file.restarts) >= BACKUP_ATTEMPTS || !isRetryable(error)) throw error;
    }
    await sleep(BACKUP_OWNER_POLL_MS);
  }
}

/** Reads an open scan to its end. */
export async function* fetchChunks(
  source: BackupSource,
  { reading }: OpenedRange,
  reportProgress: () => void,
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
      reportProgress();
      signal?.throwIfAborted();
    }
    if (next.isLast) return;
  }
}

/** Local disk errors would recur, so they are not retried. */
export function isRetryable(error: unknown): boolean {
  return error instanceof RaftKVError && error.action === "retry" && error.code !== "BACKUP_FAILED";
}
