/** Writes a restore point. */

import { randomBytes } from "node:crypto";
import { messageOf, RaftKVError } from "../../../base/errors.ts";
import { HASH_END } from "../../../base/limits.ts";
import { VERSION } from "../../../base/version.ts";
import { toBackupError } from "../common.ts";
import { CUT_ATTEMPTS, withCut } from "../cut.ts";
import { HASH_VERSION } from "../format.ts";
import { CLEANUP_MS_MAX, UploadSink } from "../object-destination.ts";
import {
  type BackupSource,
  type ClusterDescription,
  describeKeyspace,
  type OpenedRange,
  type SourceKeyspace,
} from "../ports.ts";
import { fetchChunks, isRetryable } from "../save.ts";
import { ALL_IDS, saveIds } from "../saved-ids.ts";
import type { BackupStorage } from "../storage/storage.ts";
import type { BackupKeyspace, BackupOptions, BackupRange } from "../types.ts";
import { describeRange, KeyspaceWriter } from "../writer.ts";
import { areIdsOutdated, keptLayers, unusableFiles } from "./base.ts";
import { Catalog, describePoint, type RestorePoint } from "./catalog.ts";
import {
  ignoreDamage,
  type Layer,
  POINT_FORMAT,
  POINT_FORMAT_VERSION,
  type PointKeyspace,
  type PointManifest,
  serializePoint,
} from "./manifest.ts";
import { dataName, manifestName, parseDataName, summaryName } from "./names.ts";

/** Options of `writePoint`. */
export interface PointOptions extends Pick<BackupOptions, "onProgress" | "signal"> {
  /** Runs right before the point becomes visible, and prevents that by throwing. */
  readonly beforeCommit?: (() => Promise<void>) | undefined;
  /** Hears of earlier points that cannot be restored, once the new one has replaced their files. */
  readonly onDamage?: ((warning: RaftKVError) => void) | undefined;
}

/** A keyspace that the cut lacks may hold part of a transaction. */
class KeyspacesChanged extends Error {}

/**
 * Adds a point to the cluster's series in a storage. It keeps no state between calls, so any member
 * can write the next one.
 *
 * @throws `BACKUP_FAILED`, also if another writer was faster.
 */
export async function writePoint(
  source: BackupSource,
  storage: BackupStorage,
  options: PointOptions = {},
): Promise<RestorePoint> {
  try {
    const { clusterId } = await source.describe();
    if (clusterId === null) throw failed("the cluster has not been founded yet");
    const catalog = await Catalog.of(storage, clusterId, options.signal);
    return await new PointWriter(source, catalog, clusterId, options).write();
  } catch (error) {
    throw toBackupError(options.signal, error);
  }
}

class PointWriter {
  private readonly source: BackupSource;
  private readonly catalog: Catalog;
  private readonly clusterId: string;
  private readonly options: PointOptions;
  private number: number;
  private damage: RaftKVError | undefined;
  /** The layers that each keyspace builds on. */
  private readonly bases = new Map<string, readonly Layer[]>();
  /** The previous point's keyspaces, if their files of idempotency keys are sound. */
  private readonly idBases = new Map<string, PointKeyspace>();
  private attempt = "";
  /** The files that no manifest can refer to. */
  private unpublished: string[] = [];
  private uploadedBytes = 0;
  private readKeys = 0;

  constructor(source: BackupSource, catalog: Catalog, clusterId: string, options: PointOptions) {
    this.source = source;
    this.catalog = catalog;
    this.clusterId = clusterId;
    this.options = options;
    this.number = catalog.next;
  }

  async write(): Promise<RestorePoint> {
    await this.removeLeftovers();
    await this.chooseBases();
    try {
      const manifest = await this.capture();
      await this.options.beforeCommit?.();
      await this.commit(manifest);
      if (this.damage !== undefined) this.options.onDamage?.(this.damage);
      return describePoint(manifest, manifest, this.catalog.location);
    } finally {
      await this.discard();
    }
  }

  /**
   * Removes the files of earlier attempts at this number, which would otherwise pile up while attempts
   * fail. Their writer may only be paused, so the number is made void first.
   */
  private async removeLeftovers(): Promise<void> {
    const { catalog, number } = this;
    const { storage, folder } = catalog;
    const { signal } = this.options;
    const names = [...catalog.objects.keys()].filter((it) => parseDataName(it)?.number === number);
    if (names.length === 0) return;
    const manifest = folder + manifestName(number);
    const isVoid = await storage.write(manifest, new Uint8Array(0), { signal, ifAbsent: true });
    if (!isVoid || number < (await catalog.currentOldest())) throw overtaken(number);
    await storage.remove(
      names.map((name) => folder + name),
      { signal },
    );
    this.number++;
  }

  /** Expiry relies on a point using no files but its own and those of its direct predecessor. */
  private async chooseBases(): Promise<void> {
    const { catalog, number } = this;
    let last = catalog.next - 1;
    while (catalog.isVoid(last)) last--;
    if (!catalog.numbers.includes(last)) return;
    const previous = await catalog.read(last).catch((error: unknown) => {
      this.options.signal?.throwIfAborted();
      this.damage = damaged(`restore point ${last}`, [messageOf(error)]);
    });
    if (previous?.hashVersion !== HASH_VERSION) return;
    const unusable = await unusableFiles(catalog, previous, this.options.signal);
    if (unusable.size > 0) {
      const first = [...unusable.keys()].reduce(
        (low, it) => Math.min(low, parseDataName(it)?.number ?? low),
        last,
      );
      const until = new Date(previous.time).toISOString();
      const points = `restore points ${Math.max(first, catalog.oldest)} to ${last} (${until})`;
      this.damage = damaged(points, [...unusable.values()]);
    }
    for (const keyspace of previous.keyspaces) {
      const { name, layers, ids = [] } = keyspace;
      if (!ids.some(({ file }) => unusable.has(file))) this.idBases.set(name, keyspace);
      const first = layers.findIndex(({ file }) => unusable.has(file));
      this.bases.set(name, keptLayers(first === -1 ? layers : layers.slice(0, first), number));
    }
  }

  /** Takes a cut and uploads its changes. It starts over if keyspaces come or go meanwhile. */
  private async capture(): Promise<PointManifest> {
    const { source, options } = this;
    for (let attempt = 1; ; attempt++) {
      const time = Date.now();
      const cluster = { ...(await source.describe()), needsCut: true };
      const keyspaces = cluster.keyspaces.map(({ name, number }) => {
        const kept = (this.bases.get(name) ?? []).map(({ mark }) => mark);
        return { name, number, base: { since: kept.at(-1) ?? 0, kept } };
      });
      try {
        const selection = { cluster, keyspaces, lost: [], signal: options.signal };
        return await withCut(source, selection, (pinned) => this.upload(pinned, cluster, time));
      } catch (error) {
        const isRemoved =
          error instanceof RaftKVError && ["NO_SUCH_KEYSPACE", "NOT_FOUND"].includes(error.code);
        if (!isRemoved && !(error instanceof KeyspacesChanged)) throw error;
        if (attempt === CUT_ATTEMPTS) throw failed("keyspaces kept being created or removed");
      }
    }
  }

  private async upload(
    pinned: BackupSource,
    cluster: ClusterDescription,
    time: number,
  ): Promise<PointManifest> {
    const endTime = Math.max(time, Date.now());
    const numbers = new Map(cluster.keyspaces.map(({ name, number }) => [name, number]));
    const { keyspaces: present } = await pinned.describe();
    if (present.some(({ name, number }) => numbers.get(name) !== number))
      throw new KeyspacesChanged();
    await this.discard();
    this.attempt = randomBytes(6).toString("hex");
    this.uploadedBytes = this.readKeys = 0;
    const keyspaces: PointKeyspace[] = [];
    for (const [at, keyspace] of cluster.keyspaces.entries()) {
      const report = (hash: number) => {
        const done = (at + hash / HASH_END) / cluster.keyspaces.length;
        const { name } = keyspace;
        this.options.onProgress?.({ step: "save", keyspace: name, keys: this.readKeys, done });
      };
      keyspaces.push(await this.uploadKeyspace(pinned, keyspace, time, report));
      report(HASH_END);
    }
    return {
      format: POINT_FORMAT,
      formatVersion: POINT_FORMAT_VERSION,
      hashVersion: HASH_VERSION,
      madeBy: VERSION,
      clusterName: cluster.clusterName,
      clusterId: this.clusterId,
      number: this.number,
      attempt: this.attempt,
      time,
      endTime,
      keys: sumOf(keyspaces, "keys"),
      bytes: sumOf(keyspaces, "bytes"),
      uploadedBytes: this.uploadedBytes,
      isFull: keyspaces.every(({ layers }) => layers[0]?.point === this.number),
      keyspaces,
      ...(cluster.omitted && { omitted: cluster.omitted }),
    };
  }

  private async uploadKeyspace(
    pinned: BackupSource,
    keyspace: SourceKeyspace,
    time: number,
    report: (hash: number) => void,
  ): Promise<PointKeyspace> {
    const ranges: OpenedRange[] = [];
    for (let from = 0; from < HASH_END; from = (ranges.at(-1) as OpenedRange).end)
      ranges.push(await pinned.open(keyspace, from));
    let layers = this.bases.get(keyspace.name) ?? [];
    if (!ranges.every(({ delta }) => delta?.isUnchanged)) {
      const layer = await this.uploadLayer(pinned, keyspace, ranges, report);
      layers = ranges.some(({ delta }) => delta !== undefined) ? [...layers, layer] : [layer];
    }
    const ids = await this.uploadIds(keyspace, ranges, time);
    const keys = sumOf(ranges, "keys");
    const stored = sumOf(layers, "keys");
    return {
      ...describeKeyspace(keyspace),
      keys,
      bytes: Math.round(sumOf(layers, "bytes") * (stored === 0 ? 1 : keys / stored)),
      ranges: ranges.map((range) => ({ ...describeRange(range), keys: range.keys })),
      layers,
      ...ids,
    };
  }

  /** Adds the new idempotency keys to the previous point's, if the same leaders have read on from it. */
  private async uploadIds(
    keyspace: SourceKeyspace,
    ranges: readonly OpenedRange[],
    time: number,
  ): Promise<Pick<PointKeyspace, "ids" | "idsTime">> {
    const { ids: store } = this.source;
    if (store === undefined) return {};
    const base = this.idBases.get(keyspace.name);
    const { ids: earlier = [], idsTime = time, ranges: before = [] } = base ?? {};
    const continued = ranges.map((range) => {
      return { ...range, after: before.find((it) => continues(range, it))?.position };
    });
    // An idle shard expires none.
    const isIdle = continued.every(({ after, position }) => after?.version === position?.version);
    const isContinued =
      continued.every(({ after }) => after !== undefined) &&
      (isIdle || !areIdsOutdated(base ?? {}, time));
    const added = await saveIds(store, keyspace, isContinued ? continued : ranges, (name, chunks) =>
      this.uploadFile({ ...keyspace, name }, (writer) => writer.range(ALL_IDS, chunks)),
    );
    const ids = isContinued ? [...earlier, ...added] : added;
    return ids.length === 0 ? {} : { ids, idsTime: isContinued ? idsTime : time };
  }

  private async uploadLayer(
    pinned: BackupSource,
    keyspace: SourceKeyspace,
    ranges: readonly OpenedRange[],
    report: (hash: number) => void,
  ): Promise<Layer> {
    const { mark } = ranges[0] as OpenedRange;
    if (mark === undefined || ranges.some((range) => range.mark !== mark)) {
      const message = "restore points need raft-kv 0.5.0 or later on every member";
      throw new RaftKVError("UPGRADE_REQUIRED", message, { outcome: "not applied" });
    }
    const before = this.readKeys;
    const { file, bytes, sha256, keys } = await this.uploadFile(keyspace, async (writer) => {
      for (const range of ranges) {
        const first = writer.count;
        const onChunk = () => {
          this.readKeys = before + writer.count;
          const part = Math.min(1, (writer.count - first) / Math.max(1, range.keys));
          report(range.start + (range.end - range.start) * part);
        };
        const chunks = fetchChunks(pinned, range, onChunk, this.options.signal);
        await writer.range(range, chunks).catch(async (error: unknown) => {
          // A pinned range cannot be opened twice, so this makes the cut start over.
          if (isRetryable(error)) await pinned.open(keyspace, range.start);
          throw error;
        });
      }
    });
    return { file, bytes, sha256, keys, point: this.number, mark, replaces: fullRanges(ranges) };
  }

  private async uploadFile(
    keyspace: SourceKeyspace,
    fill: (writer: KeyspaceWriter) => Promise<void>,
  ): Promise<BackupKeyspace> {
    const { storage, folder } = this.catalog;
    const { signal } = this.options;
    const file = dataName(this.number, this.attempt, this.unpublished.length + 1);
    this.unpublished.push(folder + file);
    const sink = new UploadSink((body) => storage.write(folder + file, body, { signal }));
    const writer = new KeyspaceWriter(sink, file, keyspace);
    try {
      await fill(writer);
      const written = await writer.finish();
      this.uploadedBytes += written.bytes;
      return written;
    } finally {
      await writer.close();
    }
  }

  private async commit(manifest: PointManifest): Promise<void> {
    const { catalog, number } = this;
    const { storage, folder } = catalog;
    const { signal } = this.options;
    signal?.throwIfAborted();
    // A manifest whose reply was lost may exist, so its files are then left to expiry.
    const files = this.unpublished.splice(0);
    const name = folder + manifestName(number);
    const isNew = await storage
      .write(name, serializePoint(manifest), { signal, ifAbsent: true })
      .catch((error: unknown) => {
        if ((error as RaftKVError).outcome === "not applied") this.unpublished = files;
        throw error;
      });
    // A retried request finds its own manifest.
    const found = isNew ? manifest : await catalog.read(number).catch(ignoreDamage);
    const isOwn = found?.attempt === manifest.attempt;
    if (!isOwn) this.unpublished = files;
    // After a long pause, the number may have been used and expired.
    if (!isOwn || number < (await catalog.currentOldest())) throw overtaken(number);
    // The summary only speeds up listings.
    const summary = folder + summaryName(manifest);
    await storage.write(summary, new Uint8Array(0), { signal }).catch(() => undefined);
  }

  /** Removes the files of a failed attempt. Expiry removes those that this cannot. */
  private async discard(): Promise<void> {
    if (this.unpublished.length === 0) return;
    const signal = AbortSignal.timeout(CLEANUP_MS_MAX);
    await this.catalog.storage
      .remove(this.unpublished.splice(0), { signal })
      .catch(() => undefined);
  }
}

/** After a change of leader, the shard may have been recovered from an older state. */
function continues(range: OpenedRange, before: BackupRange): boolean {
  const isSame = (["start", "end", "shard", "node"] as const).every(
    (it) => range[it] === before[it],
  );
  const [now, then] = [range.position, before.position];
  return (
    isSame && now !== undefined && now.history === then?.history && now.version >= then.version
  );
}

/** The ranges that are read in full, with neighbours joined. */
function fullRanges(ranges: readonly OpenedRange[]): Layer["replaces"] {
  const joined: [start: number, end: number][] = [];
  for (const { start, end } of ranges.filter(({ delta }) => delta === undefined)) {
    const last = joined.at(-1);
    if (last?.[1] === start) last[1] = end;
    else joined.push([start, end]);
  }
  return joined;
}

function sumOf<Field extends string>(
  items: readonly Readonly<Record<Field, number>>[],
  field: Field,
): number {
  return items.reduce((sum, item) => sum + item[field], 0);
}

function damaged(points: string, reasons: readonly string[]): RaftKVError {
  const more = reasons.length > 1 ? `, and ${reasons.length - 1} more objects are unusable` : "";
  const message = `${points} cannot be restored in full: ${reasons[0]}${more}. The newest point is sound. Check what changes the destination`;
  return new RaftKVError("BACKUP_DAMAGED", message);
}

function overtaken(number: number): RaftKVError {
  return failed(`another writer has taken the number ${number}`);
}

function failed(reason: string): RaftKVError {
  const message = `no restore point was written: ${reason}`;
  return new RaftKVError("BACKUP_FAILED", message, { outcome: "not applied" });
}
