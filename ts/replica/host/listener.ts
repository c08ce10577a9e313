/** The events that the host reports to the rest of the node. */
import type { Result } from "../machine/machine.ts";
import type { Difference } from "./consistency-checks.ts";
import type { LogFields } from "./engine-log.ts";
import type { Replica } from "./replica.ts";

/** Events that occur on every node. */
export interface NodeListener {
  /** A local caller's request has a result. */
  settled(request: number, result: Result): void;
  /** A leader's engine has answered puts of local callers. */
  putsAnswered?(answers: Uint8Array): void;
  /** The engine failed a request. If `unknown` is set, it may still have been applied. */
  refused(request: number, group: number, reason: number, unknown: boolean): void;
  /** A group has another leader, or none (0). */
  leaderChanged(replica: Replica): void;
  /** A replica was taken out of service after an internal error. */
  replicaFailed(replica: Replica, error: unknown): void;
  /** Storage failed permanently. `kind` is a `STORAGE_FAILURE`. */
  storageFailed(kind: number, message: string): void;
  /**
   * A snapshot write failed and will be retried. Reported for the first replica only, until all
   * have recovered. `kind` is a `STORAGE_FAILURE`.
   */
  snapshotsFail?(name: string, kind: number, message: string): void;
  /** A machine threw while it encoded its state for a snapshot. */
  snapshotThrew?(replica: Replica, error: unknown): void;
  /** A log message, with the engine's numeric log level. */
  logged(level: number, message: string, fields?: LogFields): void;
}

/** An incoming RPC. */
export interface HostCall {
  /** The id to reply with. */
  readonly ticket: number;
  /** Node id of the caller. */
  readonly node: number;
  readonly incarnation: number;
  /** If `false`, the caller has not joined any cluster yet. */
  readonly isMember: boolean;
  /** The index of a client's role among the node's `roles`. */
  readonly role?: number;
  /** Borrowed from the event buffer; copy it to retain it. */
  readonly body: Uint8Array;
}

/** A peer's connectivity. "restarted" means that it is running as a new incarnation. */
export type PeerState = "up" | "down" | "restarted";

/** Events that occur only in a cluster. */
export interface ClusterListener {
  /** A leader has added this node to a group, which runs without a module until `bindGroup`. */
  memberWanted(group: number, descriptor: Uint8Array): void;
  /** This node was removed from the group, and its replica is gone. */
  memberRemoved(group: number): void;
  /** The local replica of a shared group has a shard, which runs without a module until `bindShard`. */
  shardAdded(group: number, shard: number, descriptor: Uint8Array): void;
  /** A shard was removed from its shared group, and its replica is gone. */
  shardRemoved(shard: number): void;
  /** The local replica stopped after a failure and must be reopened from storage. */
  groupStopped(group: number): void;
  /** An RPC has arrived. */
  called(call: HostCall): void;
  /** A peer's connectivity has changed. */
  peerChanged(node: number, state: PeerState, incarnation: number): void;
  /** Either side refused a connection. `node` is 0 if unknown; `reason` is a `STREAM_REFUSAL`. */
  streamRefused(node: number, reason: number, message: string): void;
}

/** Events about unbound, diverged and corrupt replicas. */
export interface StateListener {
  /** The group's name, if it is open here without a bound module. */
  unboundName(group: number): string | undefined;
  /** The shared group whose local replica has a shard, or else the shard's own id. */
  raftGroupOf(shard: number): number;
  /** This node became the leader of an unbound group. */
  unboundElected(group: number): void;
  /** An unbound group's state is unreadable. */
  unboundLost(group: number): void;
  /** A replica was quarantined because it diverged or, for `null`, is corrupt. */
  replicaDiffers(replica: Replica, difference: Difference | null): void;
  /** A replica that was in quarantine serves again. */
  replicaServesAgain(replica: Replica): void;
  /** A quarantined replica was elected leader. */
  quarantinedElected(replica: Replica): void;
}

/** Receives all host events. */
export interface HostListener
  extends NodeListener,
    Partial<ClusterListener>,
    Partial<StateListener> {}
