/** What the host tells the rest of the node. */
import type { Result } from "../machine/machine.ts";
import type { Difference } from "./checks.ts";
import type { LogFields } from "./log-line.ts";
import type { Replica } from "./replica.ts";

/** What is told on every node. */
export interface NodeListener {
  /** A request of one of this node's callers was answered. */
  settled(request: number, result: Result): void;
  /** The engine did not take a request; `unknown`: it may have been applied all the same. */
  refused(request: number, group: number, reason: number, unknown: boolean): void;
  /** A group has another leader, or none (0). */
  leaderChanged(replica: Replica): void;
  /** A replica met a defect and was taken out of service. */
  replicaFailed(replica: Replica, error: unknown): void;
  /** Storage failed for good; `kind`: see `STORAGE_FAILURE`. */
  storageFailed(kind: number, message: string): void;
  /**
   * A replica's snapshots cannot be stored, and are tried again; told of the first such replica
   * only, until all are well again. `kind`: see `STORAGE_FAILURE`.
   */
  snapshotsFail?(name: string, kind: number, message: string): void;
  /** A line of the engine's log, of a `LINE_LEVEL`; `fields` as they are called there. */
  logged(level: number, message: string, fields?: LogFields): void;
}

/** A call of another node's host. */
export interface HostCall {
  /** What the answer is given with. */
  readonly ticket: number;
  /** Node id of the caller. */
  readonly node: number;
  readonly incarnation: number;
  /** Does the caller belong to this cluster? If not, it has none yet. */
  readonly isMember: boolean;
  /** The message; it belongs to the event's buffer and is copied by whoever keeps it. */
  readonly body: Uint8Array;
}

/** How another node is reached; "restarted": its process was started anew. */
export type PeerState = "up" | "down" | "restarted";

/** What is told on a node that has other nodes. */
export interface ClusterListener {
  /** A leader has a member here. The group is open without its code, until `bindGroup`. */
  memberWanted(group: number, descriptor: Uint8Array): void;
  /** This node is no member of the group any more; its replica is gone. */
  memberRemoved(group: number): void;
  /** The group has stopped here by a fault: its replica is to begin anew from what is stored. */
  groupStopped(group: number): void;
  /** Another node's host calls. */
  called(call: HostCall): void;
  /** Another node is reached, or is not. */
  peerChanged(node: number, state: PeerState, incarnation: number): void;
  /** A node, 0 if not known, was refused or refuses this one; `reason`: see `STREAM_REFUSAL`. */
  streamRefused(node: number, reason: number, message: string): void;
}

/** What is told where replicas compare their states. */
export interface StateListener {
  /** The name of a group that is open here without its code, if it is. */
  unboundName(group: number): string | undefined;
  /** This node leads such a group. */
  unboundElected(group: number): void;
  /** The state of such a group cannot be read. */
  unboundLost(group: number): void;
  /** A replica's state is not its leader's, or damaged (`null`): it is in quarantine now. */
  replicaDiffers(replica: Replica, difference: Difference | null): void;
  /** A replica that was in quarantine serves again. */
  replicaServesAgain(replica: Replica): void;
  /** This node was elected to lead a replica's group. It is in quarantine here. */
  quarantinedElected(replica: Replica): void;
}

/** See the head of this file. */
export interface HostListener
  extends NodeListener,
    Partial<ClusterListener>,
    Partial<StateListener> {}
