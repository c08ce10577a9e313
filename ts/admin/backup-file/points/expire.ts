/** Removes old restore points, and the files of failed attempts. */
import { toBackupError } from "../common.ts";
import type { BackupStorage, StorageOptions } from "../storage/storage.ts";
import { Catalog } from "./catalog.ts";
import { filesOf, type PointManifest } from "./manifest.ts";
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

/** How long the objects of an expired point stay, unless the retention period is shorter. */
const REMOVAL_DELAY_MS_MAX = 3_600_000;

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
 * A later call removes their objects, so that a restore which has begun can finish.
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
  const { clusterId, keepMs, now, signal } = options;
  try {
    const catalog = await Catalog.of(storage, clusterId, signal);
    const points = await catalog.points();
    const newest = await catalog.firstReadable(catalog.numbers.reverse());
    const first = Math.min(firstKept(points, options), newest?.number ?? 0);
    const expired = points.filter(({ number }) => number < first).length;
    const graceMs = Math.min(keepMs, REMOVAL_DELAY_MS_MAX);
    const due = [...catalog.objects.keys()]
      .flatMap((name) => parseOldestName(name) ?? [])
      .filter(({ time }) => Math.abs(now - time) >= graceMs)
      .reduce((highest, { number }) => Math.max(highest, number), 0);
    const removeBelow = (number: number) => removeUnused(catalog, points, newest, number, signal);
    await removeBelow(due);
    if (expired === 0) return 0;
    const marker = catalog.folder + oldestName({ number: first, time: now });
    const hide = () => storage.write(marker, new Uint8Array(0), { signal });
    // A full storage may refuse even an empty object, so it cannot wait for the room.
    await hide().catch(() => removeBelow(first).then(hide));
    return expired;
  } catch (error) {
    throw toBackupError(signal, error);
  }
}

/** Removes the points below `first`, the files that only they use, and those of failed attempts. */
async function removeUnused(
  catalog: Catalog,
  points: readonly PointSummary[],
  newest: PointManifest | undefined,
  first: number,
  signal: AbortSignal | undefined,
): Promise<void> {
  const { storage, folder } = catalog;
  const oldest = first === 0 ? undefined : await catalog.firstReadable(catalog.numbersFrom(first));
  // Another expiry may have removed that manifest, and a paused writer put its own there.
  if ((await catalog.currentOldest()) > catalog.oldest) return;
  const keyspaces = [oldest, newest].flatMap((it) => it?.keyspaces ?? []);
  const needed = new Set(keyspaces.flatMap(filesOf).map(({ file }) => file));
  const attempts = new Map(points.map(({ number, attempt }) => [number, attempt]));
  const isBelow = (number = Infinity) => oldest !== undefined && number < first;
  const isUnused = (name: string) => {
    const { number = Infinity, attempt } = parseDataName(name) ?? {};
    // An attempt whose number is still free may be running.
    const hasFailed = catalog.isVoid(number) || (attempts.get(number) ?? attempt) !== attempt;
    return !needed.has(name) && (isBelow(number) || hasFailed);
  };
  const remove = (isSelected: (name: string) => boolean) => {
    const names = [...catalog.objects.keys()].filter(isSelected).map((name) => folder + name);
    return storage.remove(names, { signal });
  };
  await remove((name) => isBelow(parseSummaryName(name)?.number));
  await remove((name) => isBelow(parseManifestName(name)));
  await remove(isUnused);
  // The highest marker must stay.
  await remove(
    (name) => (parseOldestName(name)?.number ?? Infinity) < Math.min(first, catalog.oldest),
  );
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
