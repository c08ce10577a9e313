/** Copies one moment of a cluster into files, for a backup or a restore point. */

import { RaftKVError } from "../../base/errors.ts";
import { HASH_END } from "../../base/limits.ts";
import { VERSION } from "../../base/version.ts";
import { HASH_VERSION, type RangeContent } from "../format.ts";
import { areIdsOutdated } from "../points/base.ts";
import type { Capture, Increment, PointKeyspace } from "../points/manifest.ts";
import {
  type BackupSource,
  type ClusterDescription,
  describeKeyspace,
  hookCallsOf,
  type OpenedRange,
  type SourceKeyspace,
} from "../ports.ts";
import { fetchChunks } from "../reading/scan.ts";
import { withSnapshot } from "../reading/snapshot.ts";
import { idsFilesOf, saveChunks, saveIds } from "../saved-ids.ts";
import type { BackupOptions, BackupRange } from "../types.ts";
import { type BackupWriter, describeRange, sumOf } from "../writer.ts";
import { type LostShard, lostContent } from "./lost.ts";

/** Times that a capture may begin, if keyspaces keep coming and going. */
const CAPTURE_ATTEMPTS = 5;

/** The files of the previous point that a keyspace builds on. */
export type Base = Pick<PointKeyspace, "layers" | "ranges" | "ids" | "idsTime">;

/** What to capture. */
export interface CapturePlan extends Pick<BackupOptions, "onProgress" | "signal"> {
  select(cluster: ClusterDescription): readonly SourceKeyspace[];
  /** The shards that are not read. */
  readonly lost?: (keyspaces: readonly SourceKeyspace[]) => Promise<readonly LostShard[]>;
  /** Set for a restore point. It holds only changes, and leaves out what cannot be read. */
  readonly point?: { readonly number: number; readonly bases: ReadonlyMap<string, Base> };
}

/**
 * Takes a snapshot and writes its files. It starts over if a keyspace has appeared since the selection,
 * because that may hold part of a transaction. A point also does if one is removed.
 */
export async function capture(
  source: BackupSource,
  writer: BackupWriter,
  plan: CapturePlan,
): Promise<Capture> {
  for (let attempt = 1; attempt <= CAPTURE_ATTEMPTS; attempt++) {
    const captured = await captureOnce(source, writer, plan).catch((error: unknown) => {
      const isRemoved = ["NO_SUCH_KEYSPACE", "NOT_FOUND"].includes((error as RaftKVError).code);
      if (!isRemoved || plan.point === undefined) throw error;
    });
    if (captured !== undefined) return captured;
  }
  const message = "no consistent copy could be read: keyspaces kept being created or removed";
  throw new RaftKVError("BACKUP_FAILED", message, { outcome: "not applied" });
}

async function captureOnce(
  source: BackupSource,
  writer: BackupWriter,
  plan: CapturePlan,
): Promise<Capture | undefined> {
  const { point, signal } = plan;
  const time = Date.now();
  const cluster = await source.describe();
  const selected = plan.select(cluster);
  const lost = (await plan.lost?.(selected)) ?? [];
  const wanted = selected.map(({ name, number }) => {
    const kept = point?.bases.get(name)?.layers.map(({ mark }) => mark) ?? [];
    return { name, number, ...(point && { base: { since: kept.at(-1) ?? 0, kept } }) };
  });
  const selection = { keyspaces: wanted, lost, signal, allowsOmissions: Boolean(point) };
  return withSnapshot(source, selection, async (snapshot, unreadable) => {
    const endTime = Math.max(time, Date.now());
    const numbers = new Map(selected.map(({ name, number }) => [name, number]));
    const present = plan.select(await source.describe());
    if (present.some(({ name, number }) => !numbers.has(name) || numbers.get(name) !== number))
      return undefined;
    await writer.begin();
    const readable = selected.filter(({ name }) => unreadable.every((it) => it.name !== name));
    const copier = new KeyspaceCopier({ source, snapshot, writer, plan, lost, time });
    const keyspaces: PointKeyspace[] = [];
    for (const [at, keyspace] of readable.entries())
      keyspaces.push(await copier.copy(keyspace, (part) => (at + part) / readable.length));
    const omitted = [...(cluster.omitted ?? []), ...unreadable];
    return {
      hashVersion: HASH_VERSION,
      madeBy: VERSION,
      clusterName: cluster.clusterName,
      clusterId: cluster.clusterId,
      time,
      endTime,
      keys: sumOf(keyspaces, "keys"),
      bytes: sumOf([...keyspaces, ...keyspaces.flatMap(idsFilesOf)], "bytes"),
      keyspaces,
      ...(omitted.length > 0 && { omitted }),
    };
  });
}

interface CopyContext {
  readonly source: BackupSource;
  readonly snapshot: BackupSource;
  readonly writer: BackupWriter;
  readonly plan: CapturePlan;
  readonly lost: readonly LostShard[];
  readonly time: number;
}

/** A range of the snapshot, or one that stands in for a lost shard. */
interface Part extends RangeContent {
  readonly range: RangeContent["range"] &
    Partial<Pick<OpenedRange, "keys" | "mark" | "delta" | "reading" | "hasHookCalls">>;
}

/** Writes the files of a snapshot's keyspaces. */
class KeyspaceCopier {
  private readonly context: CopyContext;
  private readKeys = 0;

  constructor(context: CopyContext) {
    this.context = context;
  }

  /** @param done - Converts the keyspace's progress into that of all. */
  async copy(keyspace: SourceKeyspace, done: (part: number) => number): Promise<PointKeyspace> {
    const { writer, plan, time } = this.context;
    const { name } = keyspace;
    const report = (hash: number) => {
      const keys = this.readKeys;
      plan.onProgress?.({ step: "save", keyspace: name, keys, done: done(hash / HASH_END) });
    };
    const parts = await this.open(keyspace, report);
    const opened = parts.map(({ range }) => range);
    const hookCalls = await this.copyHookCalls(name, opened);
    const base = plan.point?.bases.get(name);
    let increments = base?.layers ?? [];
    let ranges = opened.map((range) => ({ ...describeRange(range), keys: range.keys ?? 0 }));
    if (!opened.every(({ delta }) => delta?.isUnchanged)) {
      const { ranges: written, ...file } = await writer.write(name, parts);
      // Only with a checkpoint do the shards report exact counts.
      if (plan.point === undefined) ranges = [...written];
      const point = plan.point?.number ?? 0;
      const mark = opened[0]?.mark ?? 0;
      const added = { ...file, point, time, mark, replaces: fullRanges(opened) };
      increments = opened.some(({ delta }) => delta) ? [...increments, added] : [added];
    }
    const ids = await this.copyIds(keyspace, ranges, base);
    report(HASH_END);
    const [keys, stored] = [sumOf(ranges, "keys"), sumOf(increments, "keys")];
    const bytes = Math.round(sumOf(increments, "bytes") * (stored === 0 ? 1 : keys / stored));
    return {
      ...describeKeyspace(keyspace),
      keys,
      bytes,
      ranges,
      layers: increments,
      ...ids,
      ...(hookCalls && { hookCalls }),
    };
  }

  private async open(keyspace: SourceKeyspace, report: (hash: number) => void): Promise<Part[]> {
    const { snapshot, plan, lost } = this.context;
    const holes = lost.filter((shard) => shard.keyspace === keyspace.name);
    const parts: Part[] = [];
    for (let from = 0; from < HASH_END; from = (parts.at(-1) as Part).range.end) {
      const hole = holes.find(({ start, end }) => start <= from && from < end);
      if (hole !== undefined) {
        parts.push(lostContent({ ...hole, start: from }, plan.signal));
        continue;
      }
      const range = await snapshot.open(keyspace, from);
      if (plan.point !== undefined && range.mark === undefined) {
        const message = "restore points need raft-kv 0.5.0 or later on every member";
        throw new RaftKVError("UPGRADE_REQUIRED", message, { outcome: "not applied" });
      }
      parts.push({ range, chunks: this.read(range, report) });
    }
    return parts;
  }

  private async *read(range: OpenedRange, report: (hash: number) => void) {
    const { snapshot, plan } = this.context;
    const before = this.readKeys;
    for await (const chunk of fetchChunks(snapshot, range, plan.signal)) {
      yield chunk;
      this.readKeys += chunk.count;
      const part = Math.min(1, (this.readKeys - before) / Math.max(1, range.keys));
      report(range.start + (range.end - range.start) * part);
    }
  }

  /** Every point has all pending calls, since they rarely outlast one. */
  private async copyHookCalls(name: string, ranges: readonly Part["range"][]) {
    const { snapshot, writer, plan } = this.context;
    async function* chunks() {
      for (const { reading = "" } of ranges.filter((it) => it.hasHookCalls))
        yield* fetchChunks(snapshot, { reading: hookCallsOf(reading) }, plan.signal);
    }
    return (await saveChunks(name, chunks(), writer))[0];
  }

  /** Adds the new idempotency keys to the previous point's, if the same leaders have read on from it. */
  private async copyIds(
    keyspace: SourceKeyspace,
    ranges: readonly BackupRange[],
    base: Base | undefined,
  ): Promise<Pick<PointKeyspace, "ids" | "idsTime">> {
    const { source, writer, time } = this.context;
    if (source.ids === undefined) return {};
    const { ids: earlier = [], idsTime = time, ranges: before = [] } = base ?? {};
    const continued = ranges.map((range) => {
      return { ...range, after: before.find((it) => continues(range, it))?.position };
    });
    // An idle shard expires none.
    const isIdle = continued.every(({ after, position }) => after?.version === position?.version);
    const isContinued =
      continued.every(({ after }) => after !== undefined) &&
      (isIdle || !areIdsOutdated(base ?? {}, time));
    const added = await saveIds(source.ids, keyspace, isContinued ? continued : ranges, writer);
    const ids = isContinued ? [...earlier, ...added] : added;
    return ids.length === 0 ? {} : { ids, idsTime: isContinued ? idsTime : time };
  }
}

/** After a change of leader, the shard may have been recovered from an older state. */
function continues(range: BackupRange, before: BackupRange): boolean {
  const isSame = (["start", "end", "shard", "node"] as const).every(
    (it) => range[it] === before[it],
  );
  const [now, then] = [range.position, before.position];
  return (
    isSame && now !== undefined && now.history === then?.history && now.version >= then.version
  );
}

/** The ranges that are read in full, with neighbours joined. */
function fullRanges(ranges: readonly Part["range"][]): Increment["replaces"] {
  const joined: [start: number, end: number][] = [];
  for (const { start, end } of ranges.filter(({ delta }) => delta === undefined)) {
    const last = joined.at(-1);
    if (last?.[1] === start) last[1] = end;
    else joined.push([start, end]);
  }
  return joined;
}
