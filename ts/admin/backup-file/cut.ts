/** Reads keyspaces so that every transaction is either included in full or not at all. */
import { RaftKVError } from "../../base/errors.ts";
import { BACKUP_IDLE_MS_MAX } from "../../base/limits.ts";
import type {
  BackupSource,
  ChunkBatch,
  ClusterDescription,
  Cut,
  CutKeyspace,
  CutSource,
  OpenedRange,
  Registration,
} from "./ports.ts";

/** Times that a backup may begin, if it keeps losing pinned shards. */
export const CUT_ATTEMPTS = 5;
/** A pin survives two missed renewals. */
const RENEWAL_INTERVAL_MS: number = BACKUP_IDLE_MS_MAX / 4;

/** The keys to read. */
export interface CutSelection {
  readonly cluster: ClusterDescription;
  readonly keyspaces: readonly Omit<CutKeyspace, "lost">[];
  /** Shards that are not read. */
  readonly lost: readonly {
    readonly keyspace: string;
    readonly start: number;
    readonly end: number;
  }[];
  readonly signal?: AbortSignal | undefined;
}

/** A pinned range cannot be reopened, because its shard has changed since the cut. */
class PinLost extends Error {}

/**
 * Calls `read` with a source that holds no partial transaction. Until the cluster has enabled
 * transactions that is `source` itself. Afterwards it is a cut: all shards, pinned while no
 * transaction is in flight between them. `read` runs again if a pin is lost or if transactions are
 * enabled meanwhile.
 *
 * @throws `BACKUP_FAILED` if every attempt was interrupted.
 */
export async function withCut<T>(
  source: BackupSource,
  selection: CutSelection,
  read: (source: BackupSource) => Promise<T>,
): Promise<T> {
  const { cuts } = source;
  const { cluster, signal } = selection;
  if (cuts === undefined) return read(source);
  if (!cluster.needsCut) {
    try {
      return await read(source);
    } catch (error) {
      if (!(error instanceof RaftKVError) || error.code !== "UPGRADE_REQUIRED") throw error;
    }
  }
  for (let attempt = 1; ; attempt++) {
    signal?.throwIfAborted();
    try {
      return await readCut(source, cuts, selection, read);
    } catch (error) {
      if (!(error instanceof PinLost)) throw error;
      if (attempt < CUT_ATTEMPTS) continue;
      throw interrupted(`${error.message} (attempt ${attempt})`, error.cause);
    }
  }
}

async function readCut<T>(
  source: BackupSource,
  cuts: CutSource,
  { keyspaces, lost }: CutSelection,
  read: (source: BackupSource) => Promise<T>,
): Promise<T> {
  const cut = await cuts.take(
    keyspaces.map(({ name, number, base }) => ({
      name,
      number,
      ...(base && { base }),
      lost: lost.filter((it) => it.keyspace === name).map(({ start, end }) => ({ start, end })),
    })),
  );
  const handle = { id: cut.id, nodes: cut.nodes };
  // A failed renewal matters only if the pin expires, which reading it reports.
  const renew = () => void cuts.renew(handle).catch(() => undefined);
  const renewals = setInterval(renew, RENEWAL_INTERVAL_MS).unref();
  try {
    return await read(new PinnedSource(source, cut));
  } finally {
    clearInterval(renewals);
    await cuts.release(handle).catch(() => undefined);
  }
}

/** Serves each range of a cut once. */
class PinnedSource implements BackupSource {
  private readonly source: BackupSource;
  private readonly ranges = new Map<string, OpenedRange>();
  private readonly opened = new Set<OpenedRange>();
  private failure: unknown;

  constructor(source: BackupSource, cut: Cut) {
    this.source = source;
    for (const range of cut.ranges) this.ranges.set(`${range.start} ${range.keyspace}`, range);
  }

  describe(): Promise<ClusterDescription> {
    return this.source.describe();
  }

  async open({ name }: Registration, from: number): Promise<OpenedRange> {
    const range = this.ranges.get(`${from} ${name}`);
    if (range === undefined) {
      throw new RaftKVError("INTERNAL", `the cut has no range of ${name} at hash ${from}`);
    }
    if (this.opened.has(range)) {
      const message = `${range.node} stopped serving its pinned copy of ${range.shard}`;
      throw new PinLost(message, { cause: this.failure });
    }
    this.opened.add(range);
    return range;
  }

  next(reading: string, pieces?: number): Promise<ChunkBatch | null> {
    return this.source.next(reading, pieces).catch((error: unknown) => {
      this.failure = error;
      throw error;
    });
  }

  close(reading: string): Promise<void> {
    return this.source.close(reading);
  }
}

function interrupted(reason: string, cause?: unknown): RaftKVError {
  const message = `no consistent copy could be read: ${reason}. Try again when the cluster is stable`;
  return new RaftKVError("BACKUP_FAILED", message, { cause });
}
