/** Takes the cuts of snapshots on behalf of all members and clients. */
import type { CutCoordinator, SnapshotCut } from "../../admin/backup/cut-coordinator.ts";
import { RaftKVError } from "../../base/errors.ts";
import { pause } from "../../base/flow/deadline.ts";
import { SNAPSHOT_CALL } from "../../calls/read/snapshot-reads.ts";
import type { NodeRpc } from "../../calls/rpc/node-rpc.ts";
import type { KeyspaceEntry } from "../../cluster/directory/state.ts";

/** Keyspaces in one snapshot. */
export const SNAPSHOT_KEYSPACES_MAX = 1_000;
/** After a cut, transactions get this multiple of the time that it took. */
const INTERVAL_FACTOR = 3;
/** A slow cut adds at most this much to its own duration. */
const INTERVAL_EXTRA_MS_MAX = 100;

/** A keyspace as a snapshot names it. */
export type SnapshotKeyspaceId = Pick<KeyspaceEntry, "name" | "number">;

/** The dependencies of `SnapshotCuts`. */
export interface SnapshotCutsContext {
  readonly calls: NodeRpc;
  readonly coordinator: CutCoordinator;
  entry(name: string): KeyspaceEntry | undefined;
  /** Brings the local directory up to date. */
  catchUp(): Promise<void>;
}

/**
 * Takes one cut at a time for each keyspace, and leaves transactions an interval between them.
 * Requests for the same keyspaces that arrive meanwhile share the next cut. All processes ask the
 * same member while it is reachable, so their pauses cannot add up to a permanent one.
 */
export class SnapshotCuts {
  private readonly context: SnapshotCutsContext;
  /** The cuts that have not begun, by their keyspaces. */
  private readonly waiting = new Map<string, { holders: Set<number>; cut: Promise<SnapshotCut> }>();
  /** By keyspace number, the end of the interval after its last cut. */
  private readonly turns = new Map<number, Promise<void>>();

  constructor(context: SnapshotCutsContext) {
    this.context = context;
    context.calls.handle(
      SNAPSHOT_CALL.open,
      ({ keyspaces }, { node }) => this.open(checkKeyspaces(keyspaces), node),
      { fromClients: true },
    );
  }

  /** Makes one attempt at a cut that begins after this call. @throws `NO_LEADER`, `OVERLOADED` */
  async open(keyspaces: readonly SnapshotKeyspaceId[], holder: number): Promise<SnapshotCut> {
    const { context } = this;
    const isKnown = ({ name, number }: SnapshotKeyspaceId) => {
      const entry = context.entry(name);
      return entry?.number === number && entry.shards.length > 0;
    };
    if (!keyspaces.every(isKnown)) await context.catchUp();
    const id = JSON.stringify(keyspaces);
    const waiting = this.waiting.get(id) ?? this.enqueue(id, keyspaces);
    waiting.holders.add(holder);
    return waiting.cut;
  }

  private enqueue(id: string, keyspaces: readonly SnapshotKeyspaceId[]) {
    const { turns, context } = this;
    const holders = new Set<number>();
    let begun = 0;
    const cut = Promise.all(keyspaces.map(({ number }) => turns.get(number))).then(() => {
      this.waiting.delete(id);
      begun = performance.now();
      return context.coordinator.pinViews(keyspaces, [...holders]);
    });
    const leaveInterval = async (hasPaused: boolean) => {
      const tookMs = performance.now() - begun;
      const intervalMs = Math.min(tookMs * INTERVAL_FACTOR, tookMs + INTERVAL_EXTRA_MS_MAX);
      if (hasPaused) await pause(intervalMs);
      for (const { number } of keyspaces) if (turns.get(number) === turn) turns.delete(number);
    };
    const turn: Promise<void> = cut.then(
      ({ ranges }) => leaveInterval(ranges.length > 1),
      () => leaveInterval(true),
    );
    for (const { number } of keyspaces) turns.set(number, turn);
    this.waiting.set(id, { holders, cut });
    return { holders, cut };
  }
}

function checkKeyspaces(keyspaces: unknown): SnapshotKeyspaceId[] {
  const isKeyspace = (it: Partial<SnapshotKeyspaceId> | null) =>
    typeof it?.name === "string" && Number.isInteger(it.number);
  const isList = Array.isArray(keyspaces) && keyspaces.length <= SNAPSHOT_KEYSPACES_MAX;
  if (isList && keyspaces.every(isKeyspace))
    return keyspaces.map(({ name, number }) => ({ name, number }));
  throw new RaftKVError("INVALID_ARGUMENT", "malformed request for a snapshot");
}
