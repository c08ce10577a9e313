/** Finds the restore points in a storage. */
import type { BackupStorage, StorageOptions } from "../storage/storage.ts";
import { ignoreDamage, type PointManifest, readPoint } from "./manifest.ts";
import {
  CLUSTER_PREFIX,
  clusterFolder,
  manifestName,
  OLDEST_PREFIX,
  POINTS_PREFIX,
  type PointSummary,
  parseManifestName,
  parseOldestName,
  parseSummaryName,
} from "./names.ts";

/** A restore point. */
export interface RestorePoint extends Omit<PointSummary, "attempt"> {
  /** Unique within the destination. */
  readonly id: string;
  readonly clusterId: string;
  readonly clusterName: string;
  /** The directory or URL that holds the points of this cluster alone. */
  readonly location: string;
}

/** One cluster's objects, as of one listing. Their names are relative to its folder. */
export class Catalog {
  readonly storage: BackupStorage;
  /** Empty if the storage is that folder. */
  readonly folder: string;
  /** The size of every object. */
  readonly objects: Map<string, number> = new Map();
  /** Lower numbers have expired, even if a paused writer creates one later. */
  oldest = 0;
  private readonly signal: AbortSignal | undefined;
  private readonly manifests = new Set<number>();
  private readonly summaries = new Map<number, PointSummary>();

  private constructor(storage: BackupStorage, folder: string, signal: AbortSignal | undefined) {
    this.storage = storage;
    this.folder = folder;
    this.signal = signal;
  }

  /** Lists a cluster's objects. */
  static async of(
    storage: BackupStorage,
    clusterId: string,
    signal: AbortSignal | undefined,
  ): Promise<Catalog> {
    const folder = clusterFolder(clusterId);
    const catalog = new Catalog(storage, folder, signal);
    for await (const { name, bytes } of storage.list(folder, { signal }))
      catalog.add(name.slice(folder.length), bytes);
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
    return this.numbersFrom(this.oldest);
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

  /** Asks the storage for the present value of `oldest`. */
  async currentOldest(): Promise<number> {
    const { storage, folder, signal } = this;
    let oldest = 0;
    for await (const { name } of storage.list(folder + OLDEST_PREFIX, { signal }))
      oldest = Math.max(oldest, parseOldestName(name.slice(folder.length))?.number ?? 0);
    return oldest;
  }

  hasManifest(number: number): boolean {
    return this.manifests.has(number);
  }

  /** @throws `BACKUP_DAMAGED`, `BACKUP_FAILED` */
  read(number: number): Promise<PointManifest> {
    return readPoint(this.storage, this.folder, number, this.signal);
  }

  /** Summarizes `numbers`. It reads a manifest only if its writer stopped before the summary. */
  async points(): Promise<PointSummary[]> {
    const points: PointSummary[] = [];
    for (const number of this.numbers) {
      const point = this.summaries.get(number) ?? (await this.read(number).catch(ignoreDamage));
      if (point !== undefined) points.push(point);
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
  }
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
  { number, time, endTime, keys, bytes, uploadedBytes, isFull }: PointSummary,
  { clusterId, clusterName }: PointManifest,
  location: string,
): RestorePoint {
  const id = `${clusterId}-${number}`;
  return {
    id,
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
  };
}
