/** Chooses a restore point, and presents it as a backup. */

import { RaftKVError } from "../../base/errors.ts";
import { refusal } from "../common.ts";
import { backupDamaged } from "../format.ts";
import type { EntryChunk } from "../ports.ts";
import { readChunks } from "../reader.ts";
import { isIdsFile } from "../saved-ids.ts";
import type { BackupStorage } from "../storage/storage.ts";
import type { BackupKeyspace, BackupView } from "../types.ts";
import { Catalog } from "./catalog.ts";
import { filesOf, type PointKeyspace, type PointManifest, viewOf } from "./manifest.ts";
import { mergeIncrements } from "./merge.ts";
import { manifestName, type PointSummary } from "./names.ts";

/** Selects a restore point. */
export interface PointSelection {
  /** The latest moment, in milliseconds since the epoch, whose state may be opened. */
  readonly time?: number | undefined;
  /** The ID of the cluster that is restored into. It is asked only if several have points. */
  readonly ownCluster?: (() => Promise<string | null>) | undefined;
  /** Cancels the opening and all later reads. */
  readonly signal?: AbortSignal | undefined;
}

/** A point whose manifest has been read. */
export class SelectedPoint {
  private readonly catalog: Catalog;
  private readonly manifest: PointManifest;

  private constructor(catalog: Catalog, manifest: PointManifest) {
    this.catalog = catalog;
    this.manifest = manifest;
  }

  /**
   * Finds the newest point, or the last one up to `time`. Returns `undefined` if there is none at all.
   *
   * @throws `INVALID_ARGUMENT` if it is unclear which cluster or point is meant.
   * @throws `NOT_FOUND` if all points are later than `time`.
   * @throws `BACKUP_DAMAGED` if that point's manifest is damaged. No older one takes its place.
   */
  static async find(
    storage: BackupStorage,
    selection: PointSelection,
  ): Promise<SelectedPoint | undefined> {
    const { time, signal } = selection;
    const all = await Catalog.all(storage, signal);
    const catalog = all.length > 1 ? await chooseCluster(all, selection) : all[0];
    if (catalog === undefined) return undefined;
    const number =
      time === undefined ? (catalog.numbers.at(-1) as number) : await numberAt(catalog, time);
    return new SelectedPoint(catalog, await catalog.read(number));
  }

  /** The directory or URL that holds the points of its cluster alone. */
  get location(): string {
    return this.catalog.location;
  }

  /** The manifest that a backup of the same moment would have. */
  get view(): BackupView {
    return { ...viewOf(this.manifest), isWhole: true };
  }

  /** Yields a keyspace's verified entries in hash order. */
  async *chunks(
    saved: BackupKeyspace,
    signal: AbortSignal | undefined,
  ): AsyncGenerator<EntryChunk, void, undefined> {
    const { storage, folder } = this.catalog;
    if (isIdsFile(saved))
      return yield* readChunks(storage, { ...saved, file: folder + saved.file }, signal);
    const { name } = saved;
    const keyspace = this.manifest.keyspaces.find((it) => it.name === name) as PointKeyspace;
    await storage.revokeWorldAccess?.(filesOf(keyspace).map(({ file }) => folder + file));
    let keys = 0;
    for await (const { count, entries } of mergeIncrements(keyspace.layers, (increment) =>
      readChunks(storage, { ...increment, name, file: folder + increment.file }, signal),
    )) {
      keys += count;
      yield { count, entries };
    }
    if (keys === keyspace.keys) return;
    const path = storage.locate(folder + manifestName(this.manifest.number));
    throw backupDamaged(
      path,
      `counts ${keyspace.keys} keys in ${name}, but its files have ${keys}`,
    );
  }
}

/** Whether a point is named by `time`, or is certain to have no write from after it. */
function isUpTo(point: PointSummary, time: number): boolean {
  return point.time === time || point.endTime <= time;
}

async function numberAt(catalog: Catalog, time: number): Promise<number> {
  const all = await catalog.points();
  const exact = all.find((point) => point.time === time);
  if (exact !== undefined) return exact.number;
  // A point that outlives its successors may be much older than the state at `time`.
  const points = all.filter(({ number }) => number >= catalog.oldest);
  const found = points.findLast((point) => point.endTime <= time);
  if (found !== undefined) {
    if (points.every((it) => it.number > found.number || it.endTime <= time)) return found.number;
    const candidates = points.filter(
      (point, at) => point.endTime <= time && (points[at + 1]?.endTime ?? Infinity) > time,
    );
    const choices = candidates.map((it) => `${iso(it.time)} (point ${it.number})`).join(", ");
    const message = `a clock was set back while the points in ${catalog.location} were written, so ${iso(time)} is ambiguous. Give the exact time of a point, such as ${choices}; higher numbers were written later`;
    throw refusal(message);
  }
  const message = `${catalog.location} has no restore point from ${iso(time)} or before. It has ${spanOf(points)}`;
  throw new RaftKVError("NOT_FOUND", message, { outcome: "not applied" });
}

/**
 * A time means the asking cluster's own points if they reach back that far. Anything else is a guess:
 * another series may be its predecessor's or a stranger's, and a new cluster writes points too.
 */
async function chooseCluster(
  all: readonly Catalog[],
  { time, ownCluster }: PointSelection,
): Promise<Catalog> {
  const own = await ownCluster?.();
  const choices: string[] = [];
  const owned: { catalog: Catalog; reaches: boolean }[] = [];
  for (const catalog of all) {
    const points = await catalog.points();
    const newest = await catalog.firstReadable(catalog.numbers.reverse());
    const isOwn = newest !== undefined && newest.clusterId === own;
    const reaches = time !== undefined && points.some((point) => isUpTo(point, time));
    if (isOwn) owned.push({ catalog, reaches });
    const cluster = isOwn ? "this cluster" : `cluster ${JSON.stringify(newest?.clusterName ?? "")}`;
    const keys = `the newest with ${points.at(-1)?.keys ?? 0} keys`;
    choices.push(`${catalog.location} (${cluster}: ${spanOf(points)}, ${keys})`);
  }
  // A copy of a cluster has its ID.
  if (owned.length === 1 && owned[0]?.reaches) return owned[0].catalog;
  const { location } = (all[0] as Catalog).storage;
  const message = `${location} has restore points of ${all.length} clusters. Use one of these locations: ${choices.join("; ")}`;
  throw refusal(message);
}

function spanOf(points: readonly PointSummary[]): string {
  const times = points.map(({ time }) => time).sort((a, b) => a - b);
  const [first, last] = [times[0], times.at(-1)];
  if (first === undefined || last === undefined) return "no readable point";
  if (times.length === 1) return `1 point from ${iso(first)}`;
  return `${times.length} points from ${iso(first)} to ${iso(last)}`;
}

function iso(time: number): string {
  return new Date(time).toISOString();
}
