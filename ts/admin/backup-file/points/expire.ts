/** Removes old restore points, and the files of failed attempts. */
import { toBackupError } from "../common.ts";
import type { BackupStorage, StorageOptions } from "../storage/storage.ts";
import { Catalog } from "./catalog.ts";
import { filesOf } from "./manifest.ts";
import {
  oldestName,
  type PointSummary,
  parseDataName,
  parseManifestName,
  parseOldestName,
  parseSummaryName,
} from "./names.ts";

/** The share of the retention period that one unusually long gap between points can use up. */
const GAP_SHARE_MAX = 1 / 4;

type Timed = Pick<PointSummary, "number" | "time">;

/** Options of `expirePoints`. */
export interface ExpiryOptions extends StorageOptions {
  readonly clusterId: string;
  readonly keepMs: number;
  /** In Unix milliseconds. */
  readonly now: number;
}

/**
 * Expires a cluster's points that are older than `keepMs`, except the newest. Returns their number.
 *
 * A point needs only its own files and those of its predecessor. What the oldest kept point does
 * not need is therefore never needed again, so this may be killed or paused at any step, and may run
 * beside any number of writers.
 *
 * @throws `BACKUP_FAILED`, `ABORTED`
 */
export async function expirePoints(
  storage: BackupStorage,
  options: ExpiryOptions,
): Promise<number> {
  const { clusterId, signal } = options;
  try {
    const catalog = await Catalog.of(storage, clusterId, signal);
    const { folder } = catalog;
    const points = await catalog.points();
    const newest = await catalog.firstReadable(catalog.numbers.reverse());
    if (newest === undefined) return 0;
    const first = Math.min(firstKept(points, options), newest.number);
    const oldest =
      (await catalog.firstReadable(catalog.numbers.filter((it) => it >= first))) ?? newest;
    const expired = points.filter(({ number }) => number < oldest.number).length;
    const needed = new Set(
      [oldest, newest].flatMap(({ keyspaces }) => keyspaces.flatMap(filesOf).map((it) => it.file)),
    );
    const attempts = new Map(points.map(({ number, attempt }) => [number, attempt]));
    const isUnused = (name: string) => {
      const { number = Infinity, attempt } = parseDataName(name) ?? {};
      // An attempt whose number is still free may be running.
      const hasFailed = (attempts.get(number) ?? attempt) !== attempt;
      return !needed.has(name) && (number < oldest.number || hasFailed);
    };
    const remove = (isSelected: (name: string) => boolean) => {
      const names = [...catalog.objects.keys()].filter(isSelected).map((name) => folder + name);
      return storage.remove(names, { signal });
    };
    const isBelow = (number: number | undefined) => number !== undefined && number < oldest.number;
    const hide = () =>
      storage.write(folder + oldestName(oldest.number), new Uint8Array(0), { signal });
    const removePoints = async () => {
      await remove((name) => isBelow(parseSummaryName(name)?.number));
      await remove((name) => isBelow(parseManifestName(name)));
    };
    if (oldest.number > Math.max(1, catalog.oldest)) {
      // A full storage may refuse even an empty object, until the manifests have made room.
      await hide().catch(() => removePoints().then(hide));
    }
    await removePoints();
    await remove((name) => isUnused(name) || isBelow(parseOldestName(name)));
    return expired;
  } catch (error) {
    throw toBackupError(signal, error);
  }
}

/**
 * The number of the oldest point to keep. A point's age is the sum of the gaps after it, each within
 * bounds, so that neither a clock jump nor a long outage expires the whole history at once.
 */
export function firstKept(
  points: readonly Timed[],
  { keepMs, now }: Pick<ExpiryOptions, "keepMs" | "now">,
): number {
  const gaps = points.map(({ time }, at) => Math.max(0, (points[at + 1]?.time ?? now) - time));
  const usual = gaps.toSorted((a, b) => a - b)[(gaps.length - 1) >> 1] ?? 0;
  const gapMax = Math.max(keepMs * GAP_SHARE_MAX, 2 * usual);
  let ageMs = 0;
  for (let at = points.length - 1; at >= 0; at--) {
    ageMs += Math.min(gaps[at] as number, gapMax);
    if (ageMs > keepMs) return (points[at + 1] ?? (points[at] as Timed)).number;
  }
  return points[0]?.number ?? 0;
}
