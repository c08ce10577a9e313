/** Removes old restore points, and the files of failed attempts. */
import { toBackupError } from "../common.ts";
import { isOutOfSpace } from "../storage/errors.ts";
import type { BackupStorage, StorageOptions } from "../storage/storage.ts";
import { Catalog, oldestNumber } from "./catalog.ts";
import { filesOf, type PointManifest } from "./manifest.ts";
import {
  keptName,
  OLDEST_COPIES,
  OLDEST_PREFIX,
  oldestName,
  originalOf,
  type PointSummary,
  parseDataName,
  parseKeptName,
  parseManifestName,
  parseOldestName,
  parseSummaryName,
} from "./names.ts";

/** The share of the retention period that one unusually long gap between points can use up. */
const GAP_SHARE_MAX = 1 / 4;

/** How long the objects of an expired point stay, unless this share of the retention period is shorter. */
const REMOVAL_DELAY_MS_MAX = 3_600_000;
const REMOVAL_DELAY_SHARE = 1 / 4;

type Timed = Pick<PointSummary, "number" | "time">;

/** Options of `expirePoints`. */
export interface ExpiryOptions extends StorageOptions {
  readonly series: string;
  readonly keepMs: number;
  /** In Unix milliseconds. */
  readonly now: number;
}

/**
 * Expires the points that are older than `keepMs`, except the newest, and the last with a keyspace that a
 * remaining point lacks. Returns their number. A later call removes their objects, so that a restore which has begun can finish.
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
  const { series, keepMs, now, signal } = options;
  try {
    const catalog = await Catalog.of(storage, series, signal);
    const points = (await catalog.points()).filter(({ number }) => number >= catalog.oldest);
    const newest = await catalog.firstReadable(catalog.numbers.reverse());
    const first = Math.min(firstKept(points, options), newest?.number ?? 0);
    const expired = points.filter(({ number }) => number < first).length;
    const graceMs = Math.min(keepMs * REMOVAL_DELAY_SHARE, REMOVAL_DELAY_MS_MAX);
    const due = [...catalog.objects.keys()]
      .flatMap((name) => parseOldestName(name) ?? [])
      .filter(({ time }) => Math.abs(now - time) >= graceMs)
      .reduce((highest, { number }) => Math.max(highest, number), 0);
    const removeBelow = (number: number) => removeUnused(catalog, points, newest, number, signal);
    await removeBelow(due);
    if (expired === 0) return 0;
    const kept = keptBy(await catalog.firstReadable(catalog.numbersFrom(first)));
    const hide = async () => {
      const oldest = oldestName({ number: first, time: now });
      // The copy goes first, since only the original leads to removals.
      const copies = storage.listsOnlyFolders ? [oldest.replace(OLDEST_PREFIX, OLDEST_COPIES)] : [];
      for (const marker of [...kept.map(keptName), ...copies, oldest])
        await storage.write(catalog.folder + marker, new Uint8Array(0), { signal });
    };
    await hide().catch((error: unknown) => {
      // A full storage may refuse even an empty object, so it cannot wait for the room.
      if (!isOutOfSpace(error)) throw error;
      return removeBelow(first).then(hide);
    });
    return expired;
  } catch (error) {
    throw toBackupError(signal, error);
  }
}

/** The earlier points that stay with this one. A later point refers to no others from before it. */
function keptBy(point: PointManifest | undefined): number[] {
  return [...new Set(point?.omitted?.flatMap(({ lastPoint }) => lastPoint ?? []))];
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
  if ((await oldestNumber(storage, folder, signal)) > catalog.oldest) return;
  const kept = keptBy(oldest);
  const staying = [oldest, newest];
  for (const number of kept) staying.push(await catalog.firstReadable([number]));
  const keyspaces = staying.flatMap((it) => it?.keyspaces ?? []);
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
  const isExpired = (number = Infinity) => isBelow(number) && !kept.includes(number);
  await remove((name) => isExpired(parseKeptName(name) ?? parseSummaryName(name)?.number));
  await remove((name) => isExpired(parseManifestName(name)));
  await remove(isUnused);
  // The highest marker must stay.
  await remove(
    (name) =>
      (parseOldestName(originalOf(name))?.number ?? Infinity) < Math.min(first, catalog.oldest),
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
