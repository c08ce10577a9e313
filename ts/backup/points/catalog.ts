/** Finds the restore points in a storage. */

import { ignoreDamage } from "../format.ts";
import type { BackupStorage, ListOptions, StorageOptions } from "../storage/storage.ts";
import { type PointManifest, readPoint } from "./manifest.ts";
import {
  CLUSTER_PREFIX,
  manifestName,
  type NamedSummary,
  OLDEST_COPIES,
  OLDEST_PREFIX,
  originalOf,
  POINTS_PREFIX,
  type PointSummary,
  parseKeptName,
  parseManifestName,
  parseOldestName,
  parseSummaryName,
  pointId,
  seriesFolder,
} from "./names.ts";

/** A restore point. */
export interface RestorePoint extends Omit<PointSummary, "attempt" | "omitted"> {
  /** The keyspaces and groups that it lacks, if any. */
  readonly omitted?: readonly string[];
  /** Unique within the destination. */
  readonly id: string;
  readonly clusterId: string;
  readonly clusterName: string;
  /** The directory or URL that holds the points of this cluster alone. */
  readonly location: string;
}

/** The objects of one series, as of one listing. Their names are relative to its folder. */
export class Catalog {
  readonly storage: BackupStorage;
  /** Empty if the storage is that folder. */
  readonly folder: string;
  /** The size of every object. */
  readonly objects: Map<string, number> = new Map();
  /** Lower numbers have expired, even if a paused writer creates one later, unless they are `kept`. */
  oldest = 0;
  private readonly signal: AbortSignal | undefined;
  private readonly manifests = new Set<number>();
  private readonly summaries = new Map<number, NamedSummary>();
  private readonly kept = new Set<number>();

  private constructor(storage: BackupStorage, folder: string, signal: AbortSignal | undefined) {
    this.storage = storage;
    this.folder = folder;
    this.signal = signal;
  }

  /** Lists the objects of a series, or those with a prefix. */
  static async of(
    storage: BackupStorage,
    series: string,
    signal: AbortSignal | undefined,
    prefix = "",
  ): Promise<Catalog> {
    const catalog = new Catalog(storage, seriesFolder(series), signal);
    for (const [name, bytes] of await listNames(storage, catalog.folder, prefix, { signal }))
      catalog.add(name, bytes);
    return catalog;
  }

  /** Lists the clusters that have points, in a destination or in one cluster's folder. */
  static async all(storage: BackupStorage, signal: AbortSignal | undefined): Promise<Catalog[]> {
    const found = new Map<string, Catalog>();
    for (const prefix of [POINTS_PREFIX, CLUSTER_PREFIX]) {
      for await (const { name, bytes } of storage.list(prefix, { signal })) {
        const folder = prefix === POINTS_PREFIX ? "" : name.slice(0, name.indexOf("/") + 1);
        const catalog = found.get(folder) ?? new Catalog(storage, folder, signal);
        found.set(folder, catalog);
        catalog.add(name.slice(folder.length), bytes);
      }
    }
    const all = [...found.values()].filter(({ numbers }) => numbers.length > 0);
    return all.sort((a, b) => (a.folder < b.folder ? -1 : 1));
  }

  get location(): string {
    const { storage, folder } = this;
    return folder === "" ? storage.location : storage.locate(folder.slice(0, -1));
  }

  /** The points that have not expired, in order. */
  get numbers(): number[] {
    return this.numbersFrom(0).filter((it) => it >= this.oldest || this.kept.has(it));
  }

  /** The lowest number above all that are in use. */
  get next(): number {
    return (
      [...this.manifests].reduce((a, b) => Math.max(a, b), this.numbers.at(-1) ?? this.oldest) + 1
    );
  }

  /** The points from `first` onward, in order. A manifest that was lost is not forgotten. */
  numbersFrom(first: number): number[] {
    const all = new Set([...this.manifests, ...this.summaries.keys()]);
    return [...all].filter((it) => it >= first && !this.isVoid(it)).sort((a, b) => a - b);
  }

  /** Whether a number was used up without a point, so that no attempt at it can succeed. */
  isVoid(number: number): boolean {
    return this.objects.get(manifestName(number)) === 0 && !this.summaries.has(number);
  }

  hasManifest(number: number): boolean {
    return this.manifests.has(number);
  }

  /** @throws `BACKUP_DAMAGED`, `BACKUP_FAILED` */
  read(number: number): Promise<PointManifest> {
    return readPoint(this.storage, this.folder, number, this.signal);
  }

  /**
   * Summarizes `numbers`. It reads a manifest only if its writer stopped before the summary, or once for
   * all points that lack the same keyspaces. Of their `omitted`, only the names are certain.
   */
  async points(): Promise<PointSummary[]> {
    const points: PointSummary[] = [];
    const omissions = new Map<string | undefined, PointSummary["omitted"]>();
    for (const number of this.numbers) {
      const read = () => this.read(number).catch(ignoreDamage);
      const summary = this.summaries.get(number);
      const point = summary ?? (await read());
      let omitted = omissions.get(summary?.omissions);
      if (summary?.omissions !== undefined && omitted === undefined) {
        omitted = (await read())?.omitted;
        omissions.set(summary.omissions, omitted);
      }
      if (point !== undefined) points.push({ ...point, ...(omitted && { omitted }) });
    }
    return points;
  }

  /** The first readable manifest among `numbers`. */
  async firstReadable(numbers: readonly number[]): Promise<PointManifest | undefined> {
    for (const number of numbers.filter((it) => this.hasManifest(it))) {
      const manifest = await this.read(number).catch(ignoreDamage);
      if (manifest !== undefined) return manifest;
    }
    return undefined;
  }

  private add(name: string, bytes: number): void {
    this.objects.set(name, bytes);
    this.oldest = Math.max(this.oldest, parseOldestName(name)?.number ?? 0);
    const [number, summary] = [parseManifestName(name), parseSummaryName(name)];
    if (number !== undefined) this.manifests.add(number);
    if (summary !== undefined) this.summaries.set(summary.number, summary);
    const kept = parseKeptName(name);
    if (kept !== undefined) this.kept.add(kept);
  }
}

/** The sizes of a folder's objects that start with `prefix`. All names are relative to the folder. */
export async function listNames(
  storage: BackupStorage,
  folder: string,
  prefix: string,
  { signal, instead }: ListOptions,
): Promise<Map<string, number>> {
  const sizes = new Map<string, number>();
  const options = { signal, instead: instead?.map((name) => folder + name) };
  for await (const { name, bytes } of storage.list(folder + prefix, options))
    sizes.set(name.slice(folder.length), bytes);
  return sizes;
}

/** Asks the storage for the present value of a series' `oldest`. */
export async function oldestNumber(
  storage: BackupStorage,
  folder: string,
  signal: AbortSignal | undefined,
): Promise<number> {
  const options = { signal, instead: [OLDEST_COPIES] };
  const names = (await listNames(storage, folder, OLDEST_PREFIX, options)).keys();
  return Math.max(0, ...names.map((name) => parseOldestName(originalOf(name))?.number ?? 0));
}

/** Whether a destination has a series of another cluster. It stops at the first such object. */
export async function hasOtherCluster(
  storage: BackupStorage,
  clusterId: string,
  signal: AbortSignal,
): Promise<boolean> {
  for await (const { name } of storage.list(CLUSTER_PREFIX, { signal }))
    if (name.includes("/") && !name.startsWith(CLUSTER_PREFIX + clusterId)) return true;
  return false;
}

/**
 * Lists the points of all clusters in a destination, cluster by cluster and oldest first. It reads
 * about one manifest per cluster.
 *
 * @throws `BACKUP_FAILED`, `ABORTED`
 */
export async function listPoints(
  storage: BackupStorage,
  { signal }: StorageOptions = {},
): Promise<RestorePoint[]> {
  const lists: RestorePoint[][] = [];
  for (const catalog of await Catalog.all(storage, signal)) {
    const cluster = await catalog.firstReadable(catalog.numbers.reverse());
    if (cluster === undefined) continue;
    const points = (await catalog.points()).filter(({ number }) => catalog.hasManifest(number));
    lists.push(points.map((point) => describePoint(point, cluster, catalog.location)));
  }
  return lists.flat();
}

export function describePoint(
  { number, time, endTime, keys, bytes, uploadedBytes, isFull, omitted }: PointSummary,
  { clusterId, clusterName, series = clusterId }: PointManifest,
  location: string,
): RestorePoint {
  return {
    id: pointId(series, number),
    number,
    clusterId,
    clusterName,
    location,
    time,
    endTime,
    keys,
    bytes,
    uploadedBytes,
    isFull,
    ...(omitted && { omitted: omitted.map(({ name }) => name) }),
  };
}
