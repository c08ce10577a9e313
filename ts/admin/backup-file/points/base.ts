/** Decides which layers of the previous point a new one builds on. */
import { readChunks, type StoredFile } from "../reader.ts";
import type { Catalog } from "./catalog.ts";
import { filesOf, ignoreDamage, type Layer, type PointManifest } from "./manifest.ts";

/** Layers of a keyspace, and so the files that a reader has open at once. */
export const LAYERS_MAX = 16;
/** A keyspace that changes is copied in full after this many points, so old values do expire. */
export const FULL_COPY_POINTS = 1_440;
/** What a point reads back on average, unless that would take more than `FULL_COPY_POINTS`. */
const SCRUB_BYTES = 256 * 1024;
const SCRUB_FILES = 8;

/**
 * Returns the layers that stay. The next one holds all changes since the last of them, so the
 * shards do the compaction, and no layer has to be downloaded.
 *
 * Layers are added until there are too many. Then the lowest one that is no larger than all above
 * it is replaced, with those. Sizes thus grow geometrically, and a change is rewritten a
 * logarithmic number of times.
 */
export function keptLayers(layers: readonly Layer[], number: number): readonly Layer[] {
  const [bottom] = layers;
  if (bottom === undefined || layers.length === 1) return layers;
  if (number - bottom.point >= FULL_COPY_POINTS) return [];
  const outgrown = layers.findIndex(
    ({ bytes }, at) => bytes <= layers.slice(at + 1).reduce((sum, it) => sum + it.bytes, 0),
  );
  if (outgrown === 0) return [];
  if (layers.length < LAYERS_MAX) return layers;
  return layers.slice(0, outgrown === -1 ? LAYERS_MAX - 2 : outgrown);
}

/**
 * Returns the previous point's files that are missing or damaged. All are checked against the
 * listing, and each is read back once in a period that grows with their size.
 */
export async function unusableFiles(
  { storage, folder, objects }: Catalog,
  previous: PointManifest,
  signal: AbortSignal | undefined,
): Promise<Set<string>> {
  const files = previous.keyspaces.flatMap(filesOf);
  const work = files.reduce((sum, { bytes }) => sum + bytes / SCRUB_BYTES + 1 / SCRUB_FILES, 0);
  // Powers of two, so that a file does not keep missing its turn as the period changes.
  const period = Math.min(2 ** Math.ceil(Math.log2(Math.max(1, work))), FULL_COPY_POINTS);
  const isDue = ({ sha256 }: StoredFile) =>
    (previous.number + Number.parseInt(sha256.slice(0, 8), 16)) % period === 0;
  const readBack = async (file: StoredFile) => {
    for await (const _ of readChunks(storage, { ...file, file: folder + file.file }, signal));
    return true;
  };
  const unusable = new Set<string>();
  for (const file of files) {
    const isListed = objects.get(file.file) === file.bytes;
    const isSound = isListed && (!isDue(file) || (await readBack(file).catch(ignoreDamage)));
    if (!isSound) unusable.add(file.file);
  }
  return unusable;
}
