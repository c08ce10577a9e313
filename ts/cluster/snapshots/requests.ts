/** Serves the requests of members and clients for snapshot reads. */
import { RaftKVError } from "../../base/errors.ts";
import { checkRight } from "../../base/roles.ts";
import { SNAPSHOT_CALL } from "../../calls/read/snapshot-reads.ts";
import type { NodeRpc } from "../../calls/rpc/node-rpc.ts";
import type { KeyspaceEntry } from "../directory/state.ts";
import type { SnapshotCoordinator, SnapshotViews } from "./coordinator.ts";

/** Keyspaces in one snapshot. */
export const SNAPSHOT_KEYSPACES_MAX = 1_000;

/** A keyspace as a snapshot names it. */
export type SnapshotKeyspaceId = Pick<KeyspaceEntry, "name" | "number">;

/** The dependencies of `SnapshotRequests`. */
export interface SnapshotRequestsContext {
  readonly calls: NodeRpc;
  readonly coordinator: SnapshotCoordinator;
  entry(name: string): KeyspaceEntry | undefined;
  /** Brings the local directory up to date. */
  catchUp(): Promise<void>;
}

/** Takes one snapshot at a time of a set of keyspaces. Requests that arrive meanwhile share the next. */
export class SnapshotRequests {
  private readonly context: SnapshotRequestsContext;
  /** By their keyspaces, the attempts that have not begun, and the ends of the latest ones. */
  private readonly waiting = new Map<
    string,
    { readonly holders: Set<number>; readonly views: Promise<SnapshotViews> }
  >();
  private readonly latest = new Map<string, Promise<unknown>>();

  constructor(context: SnapshotRequestsContext) {
    this.context = context;
    context.calls.handle(
      SNAPSHOT_CALL.open,
      (message, { node, role }) => {
        const keyspaces = checkKeyspaces(message.keyspaces);
        for (const { name } of keyspaces) checkRight(role, "read", name);
        return this.open(keyspaces, node);
      },
      { fromClients: true, fromRoles: true },
    );
  }

  /** Makes one attempt that begins after this call. @throws `NO_LEADER`, `OVERLOADED` */
  async open(keyspaces: readonly SnapshotKeyspaceId[], holder: number): Promise<SnapshotViews> {
    const { context } = this;
    const isKnown = ({ name, number }: SnapshotKeyspaceId) => {
      const entry = context.entry(name);
      return entry?.number === number && entry.shards.length > 0;
    };
    if (!keyspaces.every(isKnown)) await context.catchUp();
    const id = JSON.stringify(keyspaces);
    const waiting = this.waiting.get(id) ?? this.enqueue(id, keyspaces);
    waiting.holders.add(holder);
    return waiting.views;
  }

  private enqueue(id: string, keyspaces: readonly SnapshotKeyspaceId[]) {
    const { waiting, latest, context } = this;
    const holders = new Set<number>();
    const views = Promise.resolve(latest.get(id)).then(() => {
      waiting.delete(id);
      return context.coordinator.openViews(keyspaces, [...holders]);
    });
    const forget = () => latest.get(id) === ended && latest.delete(id);
    const ended: Promise<unknown> = views.then(forget, forget);
    latest.set(id, ended);
    waiting.set(id, { holders, views });
    return { holders, views };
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
