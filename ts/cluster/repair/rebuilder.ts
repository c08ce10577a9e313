/** Rebuilds quarantined replicas from a healthy replica's state. */
import { RaftKVError } from "../../base/errors.ts";
import { overloaded } from "../../base/flow/budget.ts";
import { SNAPSHOT_PIECE_BYTES_MAX } from "../../base/limits.ts";
import type { RpcMessage } from "../../calls/rpc/node-rpc.ts";
import type { Difference } from "../../replica/host/consistency-checks.ts";
import type { Replica } from "../../replica/host/replica.ts";
import type { Rebuildable } from "../../replica/host/unbound.ts";
import type { SnapshotWriter, StateCopy } from "../../replica/machine/machine.ts";
import type { ControlPorts } from "../control-ports.ts";
import type { Cancel } from "../reconfiguration/reconciler.ts";

/** States that a node sends concurrently to rebuild replicas. */
export const REBUILDS_SENT_AT_ONCE_MAX = 2;
/** Idle timeout of a state transfer for a rebuild. */
export const REBUILD_IDLE_MS_MAX = 10_000;
/** Timeout of a rebuild RPC. */
const REBUILD_CALL_MS = 5_000;
/** Retry delay after a failed rebuild. */
export const REBUILD_RETRY_MS = 200;

/** RPC names. */
const CALL = {
  differs: "replicaDiffers",
  isSound: "replicaIsSound",
  state: "replicaState",
  piece: "replicaPiece",
  rebuilt: "replicaRebuilt",
} as const;

/** How many times a quarantined leader asks the voters to take over. */
const TRANSFER_ATTEMPTS = 2;

/** Dependencies of `ReplicaRebuilder`. */
export interface RebuildPorts extends Pick<ControlPorts, "node" | "calls" | "schedule"> {
  /** This node's replica of a group. */
  replica(group: number): Replica | undefined;
  /** The leader of a group that is open here without its module, or 0 if unknown. */
  leader(group: number): Promise<number>;
  /** A copy of such a group's state, unless it is quarantined. */
  unboundCopy(group: number): StateCopy | undefined;
  /** The nodes that vote in a group. */
  voters(group: number): readonly number[];
  /** Installs the received chunks as the state at `index`. Returns false if they are stale. */
  rebuild(replica: Rebuildable, index: number): Promise<boolean>;
  /** With `abandons`, accepts a transferee that has a large apply lag. */
  transferLeader(group: number, to: number, abandons: boolean): Promise<void>;
  /** Called when a peer reports that its replica has diverged from this one. */
  peerDiverged(replica: Replica, node: number, difference: Difference): void;
  /** Called when a peer has rebuilt its replica from this one. */
  rebuilt(replica: Replica): void;
  warn(message: string, cause: unknown): void;
}

/** A snapshot that a peer is downloading. */
interface OutgoingSnapshot {
  readonly node: number;
  readonly writer: SnapshotWriter;
  end: Cancel;
}

/**
 * Downloads a fresh snapshot from the leader in chunks and installs it, one replica at a time.
 * Membership and logs are untouched, so the quorum is never at risk and no nondeterministic entry
 * is replayed.
 *
 * A quarantined replica that wins an election transfers leadership to a healthy voter. If there is
 * none, its own state becomes authoritative. If it has no state, it copies that of a member which
 * lacks the module and therefore cannot lead.
 */
export class ReplicaRebuilder {
  private readonly ports: RebuildPorts;
  private readonly waiting: Rebuildable[] = [];
  private readonly sending = new Map<number, OutgoingSnapshot>();
  private lastTransferId = 0;
  private working = false;
  private stopped = false;

  constructor(ports: RebuildPorts) {
    this.ports = ports;
    const { calls } = ports;
    calls.handle(CALL.differs, ({ group, difference }, { node }) => {
      const replica = ports.replica(Number(group));
      if (replica?.leading) ports.peerDiverged(replica, node, difference as Difference);
    });
    calls.handle(CALL.rebuilt, ({ group }) => {
      const replica = ports.replica(Number(group));
      if (replica !== undefined) ports.rebuilt(replica);
    });
    calls.handle(CALL.isSound, ({ group }) => {
      const replica = ports.replica(Number(group));
      return replica?.whole === true && replica.reached > 0;
    });
    calls.handle(CALL.state, ({ group, from }, { node }) =>
      this.send(Number(group), Number(from), node),
    );
    calls.handle(CALL.piece, ({ sending }, { node }) => this.nextChunk(Number(sending), node));
  }

  /** Aborts all transfers. */
  stop(): void {
    this.stopped = true;
    this.waiting.length = 0;
    for (const number of [...this.sending.keys()]) this.endTransfer(number);
  }

  /**
   * Queues a quarantined replica for a rebuild. `difference` is `null` if its state is unreadable.
   */
  begin(replica: Rebuildable, difference: Difference | null): void {
    const { group } = replica;
    if (difference !== null) {
      // Best effort: the rebuild does not depend on this notification.
      const message = { type: CALL.differs, group, difference: { ...difference } };
      this.ports.calls.call(difference.node, message, REBUILD_CALL_MS).catch(() => undefined);
    }
    this.waiting.push(replica);
    void this.work();
  }

  /** Handles the election of a quarantined replica. */
  async elected(replica: Replica): Promise<void> {
    const { ports } = this;
    const { group, term, quarantine } = replica;
    const isSame = () =>
      !this.stopped &&
      replica.quarantine === quarantine &&
      replica.term === term &&
      replica.leader === ports.node;
    const isLost = quarantine?.isLost === true;
    for (let attempt = 0; isLost || attempt < TRANSFER_ATTEMPTS; attempt++) {
      for (const node of ports.voters(group)) {
        if (node === ports.node) continue;
        const message = { type: CALL.isSound, group };
        const isSound = await ports.calls
          .call(node, message, REBUILD_CALL_MS)
          .catch(() => undefined);
        if (!isSame()) return;
        if (isSound !== true) continue;
        await ports.transferLeader(group, node, attempt > 0).catch(() => undefined);
        if (!isSame()) return;
      }
      if (!isLost) continue;
      await this.pause();
      if (!isSame()) return;
    }
    ports.warn(
      `no other replica of ${replica.name} can lead`,
      "this node's state is now authoritative, although it differs from an earlier leader's",
    );
    quarantine?.trust();
  }

  private async work(): Promise<void> {
    if (this.working) return;
    this.working = true;
    for (;;) {
      const replica = this.waiting.shift();
      if (replica === undefined || this.stopped) break;
      if (replica.quarantine === null) continue;
      const done = await this.attempt(replica).catch((error: unknown) => {
        if (!(error instanceof RaftKVError)) {
          this.ports.warn(`could not rebuild the replica of ${replica.name}`, error);
        }
        return false;
      });
      if (done) continue;
      this.waiting.push(replica);
      await this.pause();
    }
    this.working = false;
  }

  private pause(): Promise<void> {
    return new Promise((resolve) => this.ports.schedule(REBUILD_RETRY_MS, resolve));
  }

  private async attempt(replica: Rebuildable): Promise<boolean> {
    const { ports } = this;
    const { group, quarantine } = replica;
    const leader = ports.replica(group)?.leader ?? (await ports.leader(group));
    if (leader !== ports.node) return leader !== 0 && this.download(replica, leader);
    if (quarantine?.isLost !== true) return false;
    for (const node of ports.voters(group)) {
      if (node !== leader && (await this.download(replica, node).catch(() => false))) return true;
    }
    return false;
  }

  private async download(replica: Rebuildable, source: number): Promise<boolean> {
    const { group, quarantine } = replica;
    if (quarantine === null) return false;
    const { from } = quarantine;
    const ask = (message: RpcMessage) => this.ports.calls.call(source, message, REBUILD_CALL_MS);
    const begun = await ask({ type: CALL.state, group, from });
    const { sending, index, preamble } = begun as {
      readonly sending: number;
      readonly index: number;
      readonly preamble: Uint8Array;
    };
    for (let piece: unknown = preamble; piece !== null;) {
      // Fetch the next chunk while this one is written.
      const added = quarantine.add(piece as Uint8Array, piece === preamble);
      [piece] = await Promise.all([ask({ type: CALL.piece, sending }), added]).finally(() => added);
      if (this.stopped || replica.quarantine === null) return true;
    }
    const isRebuilt =
      replica.quarantine === quarantine && (await this.ports.rebuild(replica, index));
    // The next consistency check verifies the result.
    if (isRebuilt) ask({ type: CALL.rebuilt, group }).catch(() => undefined);
    return isRebuilt;
  }

  /** Starts sending a replica's current state to a peer. */
  private send(group: number, from: number, node: number) {
    // A peer rebuilds one replica at a time, so it has abandoned any earlier transfer.
    for (const [number, former] of this.sending) if (former.node === node) this.endTransfer(number);
    if (this.sending.size >= REBUILDS_SENT_AT_ONCE_MAX) {
      throw overloaded("rebuilds", "other replicas are being rebuilt from here");
    }
    const writer = this.copy(group, from);
    const sending = ++this.lastTransferId;
    this.sending.set(sending, { node, writer, end: this.startIdleTimer(sending) });
    // `preamble` is the wire name of the first chunk.
    return { sending, index: writer.index, preamble: writer.next(SNAPSHOT_PIECE_BYTES_MAX) };
  }

  private copy(group: number, from: number): StateCopy {
    const replica = this.ports.replica(group);
    if (replica?.leading && replica.whole && replica.reached >= from) return replica.copy();
    const unbound = this.ports.unboundCopy(group);
    if (unbound !== undefined && unbound.index >= from) return unbound;
    throw new RaftKVError(
      "NO_LEADER",
      "this node does not lead the group, or has not caught up yet",
    );
  }

  private nextChunk(number: number, node: number): Uint8Array | null {
    const sending = this.sending.get(number);
    if (sending?.node !== node)
      throw new RaftKVError("NO_LEADER", "the snapshot transfer has ended");
    sending.end();
    sending.end = this.startIdleTimer(number);
    const piece = sending.writer.next(SNAPSHOT_PIECE_BYTES_MAX);
    if (piece === null) this.endTransfer(number);
    return piece;
  }

  private startIdleTimer(number: number): Cancel {
    return this.ports.schedule(REBUILD_IDLE_MS_MAX, () => this.endTransfer(number));
  }

  private endTransfer(number: number): void {
    const sending = this.sending.get(number);
    this.sending.delete(number);
    sending?.end();
    sending?.writer.close();
  }
}
