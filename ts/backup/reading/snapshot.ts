/** Reads keyspaces through a consistent snapshot. */

import { RaftKVError } from "../../base/errors.ts";
import { SNAPSHOT_IDLE_MS_MAX } from "../../base/limits.ts";
import type { BackupSource, OpenedRange, ScannedKeyspace, ScannedSnapshot } from "../ports.ts";
import { hookCallsOf } from "../ports.ts";
import type { Omission } from "../types.ts";
import { isRetryable } from "./scan.ts";

/** Times that a reader may begin, if it keeps losing views. */
export const SNAPSHOT_ATTEMPTS = 5;
/** A view survives two missed renewals. */
const RENEWAL_INTERVAL_MS: number = SNAPSHOT_IDLE_MS_MAX / 4;

/** The keys to read. */
export interface SnapshotSelection {
  readonly keyspaces: readonly Omit<ScannedKeyspace, "lost">[];
  /** Shards that are not read. */
  readonly lost?: readonly {
    readonly keyspace: string;
    readonly start: number;
    readonly end: number;
  }[];
  /** Whether to leave out the keyspaces that cannot be read, instead of failing. */
  readonly allowsOmissions?: boolean;
  readonly signal?: AbortSignal | undefined;
}

/** A view cannot be opened again, because its shard has changed since the snapshot. */
class ViewLost extends Error {}

/**
 * Calls `read` with a source whose ranges are all of one moment, and again with another one if a
 * view is lost.
 *
 * @throws `BACKUP_FAILED` if every attempt was interrupted.
 */
export async function withSnapshot<T>(
  source: BackupSource,
  { keyspaces, lost = [], allowsOmissions = false, signal }: SnapshotSelection,
  read: (source: BackupSource, omitted: readonly Omission[]) => Promise<T>,
): Promise<T> {
  const { snapshots } = source;
  if (snapshots === undefined) return read(source, []);
  const wanted = keyspaces.map(({ name, number, base, scope }) => ({
    ...{ name, number, base, scope },
    isOptional: allowsOmissions,
    lost: lost.filter((it) => it.keyspace === name).map(({ start, end }) => ({ start, end })),
  }));
  for (let attempt = 1; ; attempt++) {
    signal?.throwIfAborted();
    const { ranges, omitted = [], ...handle } = await snapshots.take(wanted);
    // A failed renewal matters only if the view expires, which reading it reports.
    const renew = () => void snapshots.renew(handle).catch(() => undefined);
    const renewals = setInterval(renew, RENEWAL_INTERVAL_MS).unref();
    try {
      return await read(sourceOf(source, ranges), omitted);
    } catch (error) {
      if (!(error instanceof ViewLost)) throw error;
      if (attempt < SNAPSHOT_ATTEMPTS) continue;
      const message = `no consistent copy could be read: ${error.message} (attempt ${attempt}). Try again when the cluster is stable`;
      throw new RaftKVError("BACKUP_FAILED", message, { cause: error.cause });
    } finally {
      clearInterval(renewals);
      await snapshots.release(handle).catch(() => undefined);
    }
  }
}

function sourceOf(source: BackupSource, ranges: ScannedSnapshot["ranges"]): BackupSource {
  const byStart = new Map(ranges.map((range) => [`${range.start} ${range.keyspace}`, range]));
  return {
    describe: () => source.describe(),
    close: (reading) => source.close(reading),
    async open({ name }, from) {
      const range = byStart.get(`${from} ${name}`);
      if (range !== undefined) return range;
      throw new RaftKVError("INTERNAL", `the snapshot has no range of ${name} at hash ${from}`);
    },
    next: (reading, pieces) =>
      source.next(reading, pieces).catch((cause: unknown) => {
        if (!isRetryable(cause)) throw cause;
        const { node, shard } = ranges.find((it) =>
          [it.reading, hookCallsOf(it.reading)].includes(reading),
        ) as OpenedRange;
        throw new ViewLost(`${node} stopped serving its view of ${shard}`, { cause });
      }),
  };
}
