/** Decides which layers of the previous point a new one builds on. */

import { messageOf } from "../../../base/errors.ts";
import { ID_RETENTION_MS } from "../../../base/limits.ts";
import { readChunks, type StoredFile } from "../reader.ts";
import type { Catalog } from "./catalog.ts";
import { filesOf, type Layer, type PointKeyspace, type PointManifest } from "./manifest.ts";

/** Layers of a keyspace, and so the files that a reader has open at once. */
export const LAYERS_MAX = 16;
/** A keyspace that changes is copied in full after this many points, so old values do expire. */
export const FULL_COPY_POINTS = 1_440;
/** Layers whose sizes differ by more than this factor are not compacted together. */
const SIZE_RATIO = 2;
/** What a point reads back on average, unless that would take more than `FULL_COPY_POINTS`. */
const SCRUB_BYTES = 256 * 1024;
const SCRUB_FILES = 8;
/** Files of a keyspace's idempotency keys. */
const IDS_FILES_MAX = 32;
/** A shard keeps a few MiB of its latest idempotency keys at any age. */
const IDS_RETAINED_BYTES = 1024 * 1024;

/**
 * Returns the layers that stay. The next one holds all changes since the last of them, so the
 * shards do the compaction, and no layer has to be downloaded.
 *
 * Layers are added until there are too many. Then the top ones are replaced, down to one that is much
 * larger than each above it. A change is thus rewritten about three times before the next full copy.
 */
export function keptLayers(layers: readonly Layer[], number: number): readonly Layer[] {
  const [bottom, ...upper] = layers;
  if (bottom === undefined || upper.length === 0) return layers;
  const isOutgrown = upper.reduce((sum, { bytes }) => sum + bytes, 0) >= bottom.bytes;
  if (isOutgrown || number - bottom.point >= FULL_COPY_POINTS) return [];
  if (layers.length < LAYERS_MAX) return layers;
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
 * Returns the previous point's files that cannot be read, each with the reason. All are checked against the
 * listing, and each is read back once in a period that grows with their size.
 */
export async function unusableFiles(
  { storage, folder, objects }: Catalog,
  previous: PointManifest,
  signal: AbortSignal | undefined,
): Promise<Map<string, string>> {
  const files = previous.keyspaces.flatMap(filesOf);
  const work = files.reduce((sum, { bytes }) => sum + bytes / SCRUB_BYTES + 1 / SCRUB_FILES, 0);
  // Powers of two, so that a file does not keep missing its turn as the period changes.
  const period = Math.min(2 ** Math.ceil(Math.log2(Math.max(1, work))), FULL_COPY_POINTS);
  const isDue = ({ sha256 }: StoredFile) =>
    (previous.number + Number.parseInt(sha256.slice(0, 8), 16)) % period === 0;
  const readBack = async (file: StoredFile) => {
    for await (const _ of readChunks(storage, { ...file, file: folder + file.file }, signal));
  };
  const unusable = new Map<string, string>();
  for (const file of files) {
    const size = objects.get(file.file);
    const path = storage.locate(folder + file.file);
    if (size !== file.bytes)
      unusable.set(
        file.file,
        `${path} ${size === undefined ? "is missing" : "has the wrong size"}`,
      );
    // Whatever the cause, copying again is safe, while failing would stop all further points.
    else if (isDue(file))
      await readBack(file).catch((error: unknown) => unusable.set(file.file, messageOf(error)));
    signal?.throwIfAborted();
  }
  return unusable;
}
