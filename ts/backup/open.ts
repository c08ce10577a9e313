/** Opens and verifies an existing backup, wherever it is stored. */

import { basename, dirname } from "node:path";
import { RaftKVError } from "../base/errors.ts";
import type { HashRange } from "../shard/protocol/status.ts";
import { refusal, toBackupError } from "./common.ts";
import { MANIFEST_FILE } from "./format.ts";
import { type PointSelection, SelectedPoint } from "./points/select.ts";
import type { EntryChunk } from "./ports.ts";
import { allFilesOf, readChunks, readManifest } from "./reader.ts";
import { isIdsFile } from "./saved-ids.ts";
import { openStorage } from "./storage/open.ts";
import type { BackupStorage } from "./storage/storage.ts";
import type { BackupKeyspace, BackupOptions, BackupView } from "./types.ts";

/** Approximate number of bytes between `onProgress` calls. */
const PROGRESS_BYTES = 1024 * 1024;

const FOR_EXPORTS = "To load an export file, use raft-kv import";

/** Progress and cancellation of a verification. */
export type CheckOptions = Pick<BackupOptions, "onProgress" | "signal">;

/** Options of `openBackup`. */
export type OpenOptions = PointSelection;

/** Entries of a backup. */
export interface SavedChunk extends EntryChunk {
  /** Bounds on their hashes, if known. A keyspace's ranges come in ascending order. */
  readonly range?: HashRange;
}

/** A backup that can be read any number of times, until it is closed. */
export interface OpenedBackup {
  /** Its directory or URL. */
  readonly location: string;
  /** Set if it is a restore point in a folder of `location`, which clusters may share: that folder. */
  readonly series?: string | undefined;
  readonly view: BackupView;
  /** Reads every byte. @throws `BACKUP_DAMAGED`, `BACKUP_FAILED`, `ABORTED` */
  verify(options?: CheckOptions): Promise<void>;
  /** Yields a keyspace's entries, and verifies them on the way. */
  chunks(keyspace: BackupKeyspace): AsyncIterable<SavedChunk>;
  close(): Promise<void>;
}

/**
 * Opens the backup in a directory or at `s3://bucket/prefix`, and reads its manifest. Where there
 * are restore points, it opens the newest state, or the last one up to `time`.
 *
 * @throws `BACKUP_DAMAGED`, `BACKUP_FAILED`, `INVALID_ARGUMENT`, `ABORTED`
 * @throws `NOT_FOUND` if the backup is newer than `time`.
 */
export async function openBackup(
  location: string,
  options: OpenOptions = {},
): Promise<OpenedBackup> {
  const { time, signal } = options;
  const storage = await openStorage(location);
  try {
    const view = await readManifest(storage, signal).catch((error: unknown) => {
      throw Object(Object(error).cause).code === "ENOTDIR" ? notDirectory(storage, error) : error;
    });
    const point = await laterPoint(storage, view, options);
    if (point !== undefined) {
      checkNotFuture(time, point.view);
      const series = point.location === storage.location ? undefined : point.location;
      const read: ReadKeyspace = (keyspace, ending) => point.chunks(keyspace, ending ?? signal);
      return { ...opened(storage, point.view, read), series };
    }
    if (view === undefined) throw noBackup(storage);
    checkNotFuture(time, view);
    if (time !== undefined && Date.parse(view.finishedAt) > time) {
      const message = `the backup in ${storage.location} is from ${view.finishedAt}, after the requested time. Use an earlier backup`;
      throw new RaftKVError("NOT_FOUND", message, { outcome: "not applied" });
    }
    return opened(storage, view, (keyspace, ending) =>
      readChunks(storage, keyspace, ending ?? signal),
    );
  } catch (error) {
    await storage.close();
    throw toBackupError(signal, error);
  }
}

/** A mistyped year or zone would select the newest state. Its writer's clock may be ahead of this one. */
function checkNotFuture(time: number | undefined, { finishedAt }: BackupView): void {
  const now = Date.now();
  if (time === undefined || time <= Math.max(now, Date.parse(finishedAt))) return;
  const message = `the time ${new Date(time).toISOString()} is in the future: it is now ${new Date(now).toISOString()}. Check its date, zone and unit, or omit it for the newest state`;
  throw refusal(message);
}

/** The code is the documented one for any missing file of a backup. */
function noBackup(storage: BackupStorage): RaftKVError {
  const message = `there is no backup or restore point in ${storage.location}: ${storage.locate(MANIFEST_FILE)} is missing. ${adviceFor(storage) ?? "Check the location"}`;
  return new RaftKVError("BACKUP_DAMAGED", message, { outcome: "not applied" });
}

function notDirectory(storage: BackupStorage, cause: unknown): RaftKVError {
  const advice = adviceFor(storage) ?? `Give the directory with ${MANIFEST_FILE}. ${FOR_EXPORTS}`;
  const message = `${storage.location} is not a directory, as a backup is. ${advice}`;
  return new RaftKVError("BACKUP_FAILED", message, {
    cause,
    action: "fix",
    outcome: "not applied",
  });
}

/** Recognizes the files that are mistaken for a backup. */
function adviceFor({ location }: BackupStorage): string | undefined {
  const name = basename(location);
  if (name === MANIFEST_FILE) return `Use the location that holds this file: ${dirname(location)}`;
  return /\.(?:jsonl|ndjson)$/.test(name) ? FOR_EXPORTS : undefined;
}

/** The selected restore point, unless the same location has a backup that is closer to `time`. */
async function laterPoint(
  storage: BackupStorage,
  backup: BackupView | undefined,
  options: OpenOptions,
): Promise<SelectedPoint | undefined> {
  const { time = Infinity } = options;
  const savedAt = Date.parse(backup?.finishedAt ?? "");
  if (backup === undefined || savedAt > time) return SelectedPoint.find(storage, options);
  if (savedAt === time) return undefined;
  const point = await SelectedPoint.find(storage, options).catch((error: unknown) => {
    if ((error as RaftKVError).code !== "NOT_FOUND") throw error;
    return undefined;
  });
  if (point === undefined) return undefined;
  const { clusterId, finishedAt } = point.view;
  if (clusterId === backup.clusterId) return Date.parse(finishedAt) > savedAt ? point : undefined;
  const message = `${storage.location} has a backup of one cluster and restore points of another. For the backup, give the time ${backup.finishedAt}; for the points, use ${point.location}`;
  throw refusal(message);
}

/** Opens a backup for the duration of `use`. */
export async function withBackup<T>(
  location: string,
  options: OpenOptions,
  use: (backup: OpenedBackup) => Promise<T>,
): Promise<T> {
  const backup = await openBackup(location, options);
  try {
    return await use(backup);
  } finally {
    await backup.close();
  }
}

/** Verifies all files of a backup. @throws `BACKUP_DAMAGED`, `BACKUP_FAILED` */
export function verifyBackup(
  location: string,
  options: CheckOptions & OpenOptions = {},
): Promise<BackupView> {
  return withBackup(location, options, async (backup) => {
    await backup.verify(options);
    return backup.view;
  });
}

/** Yields a keyspace's verified entries. `signal` replaces the one given to `openBackup`. */
type ReadKeyspace = (keyspace: BackupKeyspace, signal?: AbortSignal) => AsyncIterable<SavedChunk>;

function opened(storage: BackupStorage, view: BackupView, read: ReadKeyspace): OpenedBackup {
  return {
    location: storage.location,
    view,
    verify: (options = {}) =>
      readAll(view, read, options).catch((error: unknown) => {
        throw toBackupError(options.signal, error);
      }),
    chunks: (keyspace) => read(keyspace),
    close: () => storage.close(),
  };
}

async function readAll(
  view: BackupView,
  read: ReadKeyspace,
  { onProgress, signal }: CheckOptions,
): Promise<void> {
  let bytes = 0;
  let reportedBytes = 0;
  let keys = 0;
  for (const keyspace of allFilesOf(view)) {
    for await (const chunk of read(keyspace, signal)) {
      signal?.throwIfAborted();
      bytes += chunk.entries.length;
      if (!isIdsFile(keyspace)) keys += chunk.count;
      if (bytes - reportedBytes < PROGRESS_BYTES) continue;
      reportedBytes = bytes;
      // A restore point's size is an estimate.
      const done = Math.min(1, bytes / view.bytes);
      onProgress?.({ step: "check", keyspace: keyspace.name, keys, done });
    }
  }
}
