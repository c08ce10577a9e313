/** Decides which increments of the previous point a new one builds on. */

import { messageOf } from "../../base/errors.ts";
import { ID_RETENTION_MS } from "../../base/limits.ts";
import { ignoreDamage } from "../format.ts";
import { readChunks, type StoredFile } from "../reader.ts";
import type { BackupStorage, StorageOptions } from "../storage/storage.ts";
import { listNames } from "./catalog.ts";
import { filesOf, type Increment, type PointKeyspace, type PointManifest } from "./manifest.ts";
import { attemptPrefix } from "./names.ts";

/** Increments of a keyspace, and so the files that a reader has open at once. */
export const INCREMENTS_MAX = 16;
/**
 * The share of `keep` after which points stop building on a file that may hold deleted data. The last
 * one that does is kept for `keep`, and its removal takes the rest of twice that.
 */
const FILE_AGE_SHARE_MAX = 1 / 3;
/** Every file is read back within this many points. */
const SCRUB_POINTS_MAX = 1_440;
/** Increments whose sizes differ by more than this factor are not compacted together. */
const SIZE_RATIO = 2;
/** What a point reads back on average, unless that would take more than `SCRUB_POINTS_MAX`. */
const SCRUB_BYTES = 256 * 1024;
const SCRUB_FILES = 8;
/** The earlier points whose files one point looks for, beside the oldest. */
const LISTINGS_MAX = 16;
/** Files of a keyspace's idempotency keys. */
const IDS_FILES_MAX = 32;
/** A shard keeps a few MiB of its latest idempotency keys at any age. */
const IDS_RETAINED_BYTES = 1024 * 1024;

/** The time of a new point, and how long points are kept. */
export interface Retention {
  readonly now: number;
  readonly keepMs: number;
}

/** Whether a file from `time` must be replaced if it may hold deleted data. */
export function isTooOld(time: number | undefined, { now, keepMs }: Retention): boolean {
  return Math.abs(now - (time ?? 0)) >= keepMs * FILE_AGE_SHARE_MAX;
}

/**
 * Returns the increments that stay. The next one holds all changes since the last of them, so the
 * shards do the compaction, and no increment has to be downloaded.
 *
 * Increments are added until there are too many. Then the top ones are replaced, down to one that is much
 * larger than each above it. A change is thus rewritten about three times before the next full copy.
 */
export function keptIncrements(
  increments: readonly Increment[],
  retention: Retention,
): readonly Increment[] {
  const [bottom, ...upper] = increments;
  if (bottom === undefined || upper.length === 0) return increments;
  const isOutgrown = upper.reduce((sum, { bytes }) => sum + bytes, 0) >= bottom.bytes;
  if (isOutgrown || isTooOld(bottom.time, retention)) return [];
  if (increments.length < INCREMENTS_MAX) return increments;
  const kept = upper.findLastIndex(({ bytes }, at) => {
    const above = upper.slice(at + 1);
    return above.length > 0 && above.every((it) => bytes > SIZE_RATIO * it.bytes);
  });
  return [bottom, ...upper.slice(0, kept + 1)];
}

/** Whether to save a keyspace's idempotency keys in full again, because many files or expired ones pile up. */
export function areIdsOutdated(
  { ids = [], idsTime = 0 }: Pick<PointKeyspace, "ids" | "idsTime">,
  time: number,
): boolean {
  const isLarge = ids.reduce((sum, { bytes }) => sum + bytes, 0) > IDS_RETAINED_BYTES;
  return ids.length >= IDS_FILES_MAX || (isLarge && Math.abs(time - idsTime) > ID_RETENTION_MS);
}

/**
 * Returns those of the previous point's files that it finds missing or damaged, each with the reason.
 * Each is read back once in a period that grows with their size, and looked for much more often.
 *
 * @throws `BACKUP_FAILED` for any other error, unless `replacesUnreadable` is set.
 */
export async function unusableFiles(
  storage: BackupStorage,
  folder: string,
  previous: PointManifest | undefined,
  { replacesUnreadable, signal }: StorageOptions & { readonly replacesUnreadable: boolean },
): Promise<Map<string, string>> {
  const unusable = new Map<string, string>();
  if (previous === undefined) return unusable;
  const files = previous.keyspaces.flatMap(filesOf);
  const byPoint = Map.groupBy(files, ({ file }) => attemptPrefix(file));
  const turns = Math.ceil(byPoint.size / LISTINGS_MAX);
  for (const [at, prefix] of [...byPoint.keys()].sort().entries()) {
    // A rule that deletes by age takes the oldest first.
    if (at > 0 && (at + previous.number) % turns !== 0) continue;
    const expected = byPoint.get(prefix) ?? [];
    const instead = expected.map(({ file }) => file);
    const sizes = await listNames(storage, folder, prefix, { signal, instead });
    for (const { file, bytes } of expected) {
      const fault = sizes.has(file) ? "has the wrong size" : "is missing";
      if (sizes.get(file) !== bytes)
        unusable.set(file, `${storage.locate(folder + file)} ${fault}`);
    }
  }
  const work = files.reduce((sum, { bytes }) => sum + bytes / SCRUB_BYTES + 1 / SCRUB_FILES, 0);
  // Powers of two, so that a file does not keep missing its turn as the period changes.
  const period = Math.min(2 ** Math.ceil(Math.log2(Math.max(1, work))), SCRUB_POINTS_MAX);
  const isDue = ({ sha256 }: StoredFile) =>
    (previous.number + Number.parseInt(sha256.slice(0, 8), 16)) % period === 0;
  for (const file of files.filter((it) => isDue(it) && !unusable.has(it.file))) {
    try {
      for await (const _ of readChunks(storage, { ...file, file: folder + file.file }, signal));
    } catch (error) {
      signal?.throwIfAborted();
      if (!replacesUnreadable) ignoreDamage(error);
      unusable.set(file.file, messageOf(error));
    }
  }
  return unusable;
}
