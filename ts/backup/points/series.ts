/** Finds the place of a cluster's next restore point, from what the cluster remembers of its last. */
import { messageOf } from "../../base/errors.ts";
import { ignoreDamage } from "../format.ts";
import type { BackupStorage } from "../storage/storage.ts";
import { Catalog, listNames, oldestNumber } from "./catalog.ts";
import { type PointManifest, readPoint } from "./manifest.ts";
import {
  manifestName,
  nextSeries,
  POINTS_PREFIX,
  parsePointId,
  pointPrefix,
  seriesFolder,
} from "./names.ts";

/** What the cluster remembers. A copy of its data directories remembers the same, up to the copying. */
export interface PointHistory {
  readonly clusterId: string;
  readonly last: { readonly id: string; readonly time: number; readonly to: string } | null;
  /** Its recent attempts. One may have committed without getting to report it. */
  readonly attempts: readonly string[];
  /** The failed attempts since `last`. */
  readonly failures: number;
}

/** The end of a series that only this cluster has written. */
export interface SeriesEnd {
  readonly series: string;
  /** The number of the next point. */
  readonly number: number;
  /** The newest readable point. */
  readonly newest: PointManifest | undefined;
  /** Whether no unreadable point follows it. Expiry relies on a point building on no other. */
  readonly isPredecessor: boolean;
  /** Set if the history is not as the cluster left it. */
  readonly incident?: string | undefined;
}

/**
 * Normally this reads the last point and sees that it has no successor. Only otherwise does it list
 * the series. If that has another writer's points, the cluster continues in the next one.
 *
 * @throws `BACKUP_FAILED`
 */
export async function findSeriesEnd(
  storage: BackupStorage,
  history: PointHistory,
  signal: AbortSignal | undefined,
): Promise<SeriesEnd> {
  const { clusterId, last, attempts } = history;
  let { series, number } = last === null ? { series: clusterId, number: 0 } : parsePointId(last.id);
  const folder = seriesFolder(series);
  let incident: string | undefined;
  const found = await readLast(storage, last, signal).catch((error: unknown) => {
    if (last?.to === storage.location) incident = lostHistory(last, error);
    return ignoreDamage(error);
  });
  if (found !== undefined) {
    const options = { signal, instead: [manifestName(number + 1)] };
    const successor = await listNames(storage, folder, pointPrefix(number + 1), options);
    if (successor.size === 0 && (await oldestNumber(storage, folder, signal)) <= number)
      return { series, number: number + 1, newest: found, isPredecessor: true };
  }
  // A destination that the cluster used earlier, or that lacks the last point, ends before it.
  let ownUntil = found === undefined ? (last?.time ?? 0) : 0;
  const first = storage.locate(folder.slice(0, -1));
  // This ends at the latest with a series that does not exist.
  for (; ; series = nextSeries(series), ownUntil = 0) {
    const catalog = await Catalog.of(storage, series, signal, POINTS_PREFIX);
    const newest = await catalog.firstReadable(catalog.numbers.reverse());
    const isOwn =
      // 0.5.0 names no series, and does not record its attempts.
      newest?.series === undefined ||
      [found?.attempt, ...attempts].includes(newest.attempt) ||
      newest.time < ownUntil;
    if (!isOwn) continue;
    if (catalog.folder !== folder) incident = otherWriter(first, catalog.location, last);
    const isPredecessor = newest?.number === catalog.numbers.at(-1);
    return { series, number: catalog.next, newest, isPredecessor, incident };
  }
}

/** Reads the manifest of the last point, if there is one. @throws `BACKUP_DAMAGED` if it is gone */
export async function readLast(
  storage: BackupStorage,
  last: PointHistory["last"],
  signal: AbortSignal | undefined,
): Promise<PointManifest | undefined> {
  if (last === null) return undefined;
  const { series, number } = parsePointId(last.id);
  return readPoint(storage, seriesFolder(series), number, signal, last.time);
}

function lostHistory({ time }: { readonly time: number }, error: unknown): string {
  return `the restore point from ${new Date(time).toISOString()} is gone, and earlier ones may be too (${messageOf(error)}). The newest point is sound. Check what changes the destination, and that all members share it`;
}

function otherWriter(former: string, present: string, last: PointHistory["last"]): string {
  const after = last === null ? "" : ` after ${new Date(last.time).toISOString()}`;
  return `${former} has restore points${after} that this cluster did not write: a copy of its data directories writes there, or they were rolled back. This cluster continues in ${present}, so restore from there. Give any copy another backup.to`;
}
