/** Writes a restore point. */

import { RaftKVError } from "../../base/errors.ts";
import { toBackupError } from "../common.ts";
import { HASH_VERSION } from "../format.ts";
import { isTooOld, keptIncrements, type Retention, unusableFiles } from "../points/base.ts";
import { describePoint, listNames, oldestNumber, type RestorePoint } from "../points/catalog.ts";
import { POINT_FORMAT, POINT_FORMAT_VERSION, type PointManifest } from "../points/manifest.ts";
import {
  dataName,
  dataPrefix,
  manifestName,
  parseDataName,
  seriesFolder,
  summaryName,
} from "../points/names.ts";
import { findSeriesEnd, type PointHistory } from "../points/series.ts";
import type { BackupSource } from "../ports.ts";
import type { BackupStorage } from "../storage/storage.ts";
import type { BackupOptions, Omission } from "../types.ts";
import { BackupWriter, type NameFile } from "../writer.ts";
import { type Base, capture } from "./capture.ts";

/** The attempts that the cluster remembers, beside that of the newest point. */
const ATTEMPTS_REMEMBERED = 4;
/** After this many failed attempts, a file that cannot be read is replaced, whatever the reason. */
const READ_FAILURES_MAX = 3;

/** Options of `writePoint`. */
export interface PointOptions extends Pick<BackupOptions, "onProgress" | "signal"> {
  /**
   * Runs right before the point becomes visible, and prevents that by throwing. It must store the new
   * `attempts` of the history.
   */
  beforeCommit(attempts: readonly string[]): Promise<void>;
  /** How long points are kept, which limits the age of the files that this one builds on. */
  readonly keepMs: number;
  /** The previous attempt neither failed nor was killed, so it has left no files behind. */
  readonly followsSuccess?: boolean | undefined;
}

/** The result of `writePoint`. */
export interface PointResult {
  readonly point: RestorePoint;
  readonly omitted: readonly Omission[];
  /** Says which earlier points were found missing, damaged or written by another cluster. */
  readonly incident: string | undefined;
}

/**
 * Adds a point to the cluster's series. Any member can write it, with a number of requests that does
 * not depend on the length of the series.
 *
 * @throws `BACKUP_FAILED`, also if another writer was faster.
 */
export async function writePoint(
  source: BackupSource,
  storage: BackupStorage,
  history: PointHistory,
  { beforeCommit, keepMs, followsSuccess, onProgress, signal }: PointOptions,
): Promise<PointResult> {
  let writer: BackupWriter | undefined;
  try {
    const end = await findSeriesEnd(storage, history, signal);
    const { series, newest } = end;
    const folder = seriesFolder(series);
    const number = await skipLeftovers(storage, folder, end.number, { followsSuccess, signal });
    const previous = end.isPredecessor && newest?.hashVersion === HASH_VERSION ? newest : undefined;
    const replacesUnreadable = history.failures >= READ_FAILURES_MAX;
    const unusable = await unusableFiles(storage, folder, previous, { replacesUnreadable, signal });
    const nameFile: NameFile = (attempt, count) => dataName(number, attempt, count);
    writer = new BackupWriter(storage, folder, nameFile, signal);
    const point = { number, bases: basesOf(previous, unusable, { now: Date.now(), keepMs }) };
    const plan = { point, onProgress, signal };
    const captured = await capture(source, writer, { ...plan, select: (it) => it.keyspaces });
    const omitted = captured.omitted?.map((it) => withLastPoint(it, newest)) ?? [];
    const manifest: PointManifest = {
      format: POINT_FORMAT,
      formatVersion: POINT_FORMAT_VERSION,
      ...captured,
      ...(omitted.length > 0 && { omitted }),
      clusterId: history.clusterId,
      series,
      number,
      attempt: writer.attempt,
      uploadedBytes: writer.bytes,
      isFull: captured.keyspaces.every(({ layers }) => layers[0]?.point === number),
    };
    const recent = [...history.attempts, manifest.attempt].slice(-ATTEMPTS_REMEMBERED);
    await beforeCommit([...new Set([...(newest ? [newest.attempt] : []), ...recent])]);
    const isCommitted = await writer.commit(manifestName(number), manifest);
    // After a long pause, the number may have been used and expired.
    if (!isCommitted || number < (await oldestNumber(storage, folder, signal)))
      throw overtaken(number);
    // The summary only speeds up listings.
    const summary = folder + summaryName(manifest);
    await storage.write(summary, new Uint8Array(0), { signal }).catch(() => undefined);
    return {
      point: describePoint(manifest, manifest, storage.locate(folder.slice(0, -1))),
      omitted,
      incident: end.incident ?? describeDamage(previous, unusable),
    };
  } catch (error) {
    throw toBackupError(signal, error);
  } finally {
    await writer?.discard();
  }
}

/**
 * Removes the files of earlier attempts at a number, which would otherwise pile up while attempts
 * fail. Their writer may only be paused, so the number is made void first. Returns the number to use.
 */
async function skipLeftovers(
  storage: BackupStorage,
  folder: string,
  number: number,
  { followsSuccess, signal }: Pick<PointOptions, "followsSuccess" | "signal">,
): Promise<number> {
  const options = { signal, instead: followsSuccess ? [] : undefined };
  const names = [...(await listNames(storage, folder, dataPrefix(number), options)).keys()];
  if (names.length === 0) return number;
  const manifest = folder + manifestName(number);
  const isVoid = await storage.write(manifest, new Uint8Array(0), { signal, ifAbsent: true });
  if (!isVoid || number < (await oldestNumber(storage, folder, signal))) throw overtaken(number);
  const leftovers = names.map((name) => folder + name);
  await storage.remove(leftovers, { signal });
  return number + 1;
}

function basesOf(
  previous: PointManifest | undefined,
  unusable: ReadonlyMap<string, string>,
  retention: Retention,
): Map<string, Base> {
  const isUnusable = ({ file }: { readonly file: string }) => unusable.has(file);
  return new Map(
    previous?.keyspaces.map((keyspace) => {
      const first = keyspace.layers.findIndex(isUnusable);
      const sound = first === -1 ? keyspace.layers : keyspace.layers.slice(0, first);
      // Without ranges to continue, the idempotency keys are saved in full.
      const { ids, idsTime } = keyspace;
      const savesIds = ids !== undefined && (ids.some(isUnusable) || isTooOld(idsTime, retention));
      const ranges = savesIds ? [] : keyspace.ranges;
      return [keyspace.name, { ...keyspace, layers: keptIncrements(sound, retention), ranges }];
    }),
  );
}

function withLastPoint(omission: Omission, newest: PointManifest | undefined): Omission {
  const isSame = ({ name }: { readonly name: string }) => name === omission.name;
  if (!newest?.keyspaces.some(isSame)) return { ...newest?.omitted?.find(isSame), ...omission };
  return { ...omission, lastPoint: newest.number, lastTime: new Date(newest.time).toISOString() };
}

function describeDamage(
  previous: PointManifest | undefined,
  unusable: ReadonlyMap<string, string>,
): string | undefined {
  if (previous === undefined || unusable.size === 0) return undefined;
  const { number: last, time } = previous;
  const first = unusable
    .keys()
    .reduce((low, it) => Math.min(low, parseDataName(it)?.number ?? low), last);
  const [reason, ...others] = unusable.values();
  const more = others.length > 0 ? `, and ${others.length} more objects are unusable` : "";
  return `restore points ${first} to ${last} (${new Date(time).toISOString()}) cannot be restored in full: ${reason}${more}. The newest point does without them. Check what changes the destination`;
}

function overtaken(number: number): RaftKVError {
  const message = `no restore point was written: another writer has taken the number ${number}`;
  return new RaftKVError("BACKUP_FAILED", message, { outcome: "not applied" });
}
