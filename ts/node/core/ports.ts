/** Interfaces through which `Core` calls the layers above it. */

import type { RaftKVError } from "../../base/errors.ts";
import type { Histogram } from "../../base/metrics/histogram.ts";
import type { DirectoryState } from "../../cluster/directory/state.ts";
import type { Replica } from "../../replica/host/replica.ts";

/** The queries on all keyspaces, including removed ones. */
export interface QueryTotals {
  readonly queries: number;
  /** Those that this process answered without a message. */
  readonly localReads: number;
  readonly durations: readonly Histogram[];
}

/** The node's keyspaces. Implemented by `LocalKeyspaces`. */
export interface KeyspacesPort {
  /** The local directory state, if there is one. */
  readonly directory: DirectoryState | undefined;
  /** The keyspace of a route number. */
  keyspaceOf(route: number): string | undefined;
  /** Whether the calls on a route name a function. */
  hasNamedCalls(route: number): boolean;
  /** The reason that a keyspace's route is unavailable, if known. */
  absence(route: number): RaftKVError | undefined;
  /** Whether the local directory state lists this keyspace. */
  isRegistered(keyspace: string): boolean;
  /** Updates the routes from the local directory state. Idempotent. */
  directoryChanged(): void;
  /** Recreates a keyspace if it depends on the lost in-memory group with this token. */
  renew(keyspace: string, token: string): Promise<boolean>;
  /** Called after a replica is attached and before it opens. */
  attached(replica: Replica): void;
  /** See `StandIns.withdraw`. */
  withdrawStandIn(shard: number): Promise<void> | undefined;
  /** Called when a replica's leader changes. */
  leaderChanged(replica: Replica): void;
  readonly metrics: KeyspaceMetricsPort;
}

/** The metrics of the node's keyspaces. Implemented by `KeyspaceMetrics`. */
export interface KeyspaceMetricsPort {
  /** The number of pending `untilDone` hook calls, by keyspace or group. */
  hookCallsWaiting(): ReadonlyMap<string, number>;
  /** The keys that intents have locked on the shards led here, and the age of the oldest lock. */
  transactionLocks(): { readonly lockedKeys: number; readonly oldestLockMs: number };
  /** The fingerprint of the module of each keyspace that is open here. */
  fingerprints(): ReadonlyMap<string, string>;
  /** The cache hit ratio of calls executed on this node. */
  cacheHits(): number | null;
  queryTotals(): QueryTotals;
  /** Times the next query on each keyspace. */
  timeNextQueries(): void;
}

/** The member of a shared node, as seen by the client in each of its processes. */
export interface SharedMember {
  /** The member's node id. */
  readonly node: number;
  /** The peers that the member cannot reach, with the start of each outage. */
  readonly unreachable: Map<number, Date>;
  /** Resolves once the member serves these modules. @throws `MODULE_NOT_BOUND`, `NO_LEADER` */
  announce(modules: readonly string[]): Promise<void>;
  /** Catches up with the fleet's committed commands. */
  syncFleet(): Promise<void>;
}
