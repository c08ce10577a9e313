/** Result types of `RaftFleet.admin`. All are JSON-serializable. */

import type { IndexField } from "../base/indexes/fields.ts";
import type { StreamsView } from "./streams/types.ts";

/** Any JSON value. */
export type Json =
  null | boolean | number | string | readonly Json[] | { readonly [name: string]: Json };

/** A range transfer in progress. */
export interface TransferView {
  /**
   * `convert` migrates a legacy shard to a native one. `move` takes a shard to another Raft group,
   * so `from` and `to` are equal.
   */
  readonly kind: "split" | "merge" | "convert" | "move";
  readonly keyspace: string;
  /** The source shard. */
  readonly from: string;
  /** The destination shard. */
  readonly to: string;
  /** The current step: `createGroup`, `begin`, `copy`, `handOver`, `publish` and so on. */
  readonly step: string;
  /** When it began, in ISO 8601. */
  readonly since: string;
  /** During `copy`, the share of the keys that has been copied, from 0 to 1. */
  readonly progress?: number | undefined;
}

/** A large snapshot that a node is working on. */
export interface SnapshotView {
  readonly group: string;
  readonly node: string;
  /** A new or lagging replica is sent a snapshot, and then loads it. */
  readonly task: "write" | "send" | "load";
  /** The node that it is sent to. */
  readonly to?: string | undefined;
  /** An estimate, from 0 to 1. */
  readonly progress: number;
}

/** A Raft group that replicates several shards in one log. */
export interface SharedGroupView {
  /** `RaftKV.Shared.<id>`. */
  readonly name: string;
  readonly leader: string | null;
  readonly shards: readonly string[];
}

/** A summary of the cluster's health. */
export interface StatusView {
  readonly clusterName: string;
  /** `null` before the cluster is founded. */
  readonly clusterId: string | null;
  /** The node that answered. */
  readonly node: string;
  readonly version: string;
  /** Whether `problems` is empty. */
  readonly healthy: boolean;
  /** One message per problem, such as an unreachable node or a group without a leader. */
  readonly problems: readonly string[];
  /** Risks that need attention but do not affect `healthy`. */
  readonly warnings: readonly string[];
  readonly nodes: { readonly total: number; readonly reachable: number };
  /** Raft groups. The shards of a shared group count once. */
  readonly groups: {
    readonly total: number;
    readonly withoutLeader: number;
    /** Groups whose members are being moved. */
    readonly moving: number;
  };
  /** The groups with more than one shard. 0.5.0 omits this. */
  readonly sharedGroups?: readonly SharedGroupView[];
  readonly keyspaces: number;
  readonly shards: number;
  /** Keys of all keyspaces, as last reported. */
  readonly keys: number;
  /** Load of all keyspaces in the last statistics interval. */
  readonly load: number;
  /** Total memory and disk use of the responding nodes, and their lowest cache hit ratio. */
  readonly storage: {
    readonly memoryBytes: number;
    readonly diskBytes: number;
    readonly cacheHits: number | null;
  };
  /** The shard that is nearest to the automatic policy's byte limit, if any has that policy. */
  readonly fullestShard?: (StoredBytes & { readonly name: string }) | undefined;
  readonly transfers: readonly TransferView[];
  readonly snapshots: readonly SnapshotView[];
  /** The latest splits, merges and moves with their reasons, oldest first. */
  readonly decisions: readonly DecisionView[];
  /** Up to ten full or busy shards that stay as they are, and why. */
  readonly busyShards: readonly BusyShardView[];
  /** Failing schedules are application errors and do not affect `healthy`. */
  readonly schedules: SchedulesView;
  /** The lag of consumers, for each keyspace of streams if there is any. It does not affect `healthy`. */
  readonly streams?: readonly StreamsView[] | undefined;
  /** Pending calls of retried hooks, by keyspace or group. Zero counts are omitted. */
  readonly hookCallsWaiting: Readonly<Record<string, number>>;
  /** The progress, from 0 to 1, of each keyspace whose ordered index is being built. */
  readonly indexing: Readonly<Record<string, number>>;
  /** The declared indexes of all keyspaces. */
  readonly indexes: readonly IndexView[];
  /** Absent until a member has seen a transaction. */
  readonly transactions?: TransactionsView | undefined;
  /**
   * Of the responding members and their clients, since those members started, and at least the sum
   * of the listed clients.
   */
  readonly calls: CallsView;
  readonly clients: ClientsView;
  /** Absent if no member has, or ever had, the `backup` option. */
  readonly restorePoints?: RestorePointsView | undefined;
  /** 0.5.0 omits this. */
  readonly upgrade?: UpgradeView;
}

/** The progress of an upgrade, and whether it can be undone. */
export interface UpgradeView {
  /** The feature level that the cluster relies on. A release without it cannot join. */
  readonly featureLevel: number;
  /** The level of the newest release among the members. */
  readonly newestLevel: number;
  /** The release to which a rolling restart can return, or `null` if there is none. */
  readonly rollbackTo: string | null;
  /** Set if only an unfinished restore prevents a rollback. */
  readonly rollbackWaitsForRestore?: true;
  /** The members that must be upgraded or removed before the level can rise. */
  readonly waitsFor: readonly string[];
  /** When the level will rise by itself, in ISO 8601, or `null` if no rise is scheduled. */
  readonly finalizesAt: string | null;
}

/** The state of continuous restore points. Times are ISO 8601. */
export interface RestorePointsView {
  /**
   * `"overdue"` is a problem: the last point is older than two intervals and five minutes.
   * `"off"` and `"unknown"` mean that no member, or no responding one, has the `backup` option.
   */
  readonly state:
    | "ok"
    | "starting"
    | "failing"
    | "overdue"
    | "restoring"
    | "waiting for data"
    | "off"
    | "unknown";
  /** The writing member's `backup` option, or `null` where it is unknown. */
  readonly to: string | null;
  readonly everyMs: number | null;
  readonly keepMs: number | null;
  /** The last point that this cluster wrote, if any. */
  readonly last: {
    readonly id: string;
    readonly time: string;
    readonly ageMs: number;
    readonly to: string;
    readonly node: string;
    readonly keys: number;
    readonly uploadedBytes: number;
    readonly durationMs: number;
    /** The first 20 keyspaces that it could not read, with the time of the last point that has each. */
    readonly omitted?: readonly {
      readonly name: string;
      readonly reason: string;
      readonly lastTime?: string;
    }[];
  } | null;
  /** The failed attempts since the last point. */
  readonly failures: number;
  /** The last failed attempt, even if a point has been written since. */
  readonly lastFailure: {
    readonly at: string;
    readonly node: string;
    readonly code: string;
    readonly message: string;
  } | null;
}

/** Counts of the application's calls. A call counts once, however often it is retried. */
export interface CallsView {
  readonly commands: number;
  readonly queries: number;
  /** The queries that the caller's process answered without a message. */
  readonly localReads: number;
  /** The transactions that succeeded. */
  readonly transactions: number;
  /** The commands, queries and transactions that failed. */
  readonly failures: number;
}

/** What a client says about itself. Its counts begin when it connects. */
export interface ClientProcess extends CallsView {
  readonly host: string;
  readonly pid: number;
  /** The version of raft-kv that it runs. */
  readonly version: string;
  /** The time from connecting until these counts were taken. */
  readonly uptimeSeconds: number;
  /** Commands, queries and transactions. */
  readonly callsPerSecond: number;
  /** Commands in flight. */
  readonly inFlight: number;
}

/** A client, or a process of a shared node. */
export interface ClientView extends ClientProcess {
  readonly name: string;
  readonly kind: "client" | "shared";
}

/** The connected clients and shared processes. */
export interface ClientsView {
  readonly total: number;
  /** Up to 100, busiest first. */
  readonly shown: readonly ClientView[];
}

/** Transactions of members and clients since the members started. */
export interface TransactionsView {
  readonly commits: number;
  /** Attempts that lost to another write. */
  readonly conflicts: number;
  /** Attempts that were repeated for any reason, including conflicts. */
  readonly retries: number;
  /** Intents that a leader resolved because no outcome arrived in time. */
  readonly recoveries: number;
  /** Keys that are locked now, and the age of the oldest lock. */
  readonly lockedKeys: number;
  readonly oldestLockMs: number;
}

/** A schedule's summary. Times are in ISO 8601. */
export interface ScheduleView {
  /** The name passed to `openSchedules`. */
  readonly keyspace: string;
  readonly name: string;
  /** The next due time, or `null` if there is none. */
  readonly next: string | null;
  /** The node that is currently running it. */
  readonly runsAt: string | null;
  /** The last finished run. */
  readonly last: {
    readonly node: string;
    readonly begunAt: string;
    readonly endedAt: string;
    readonly outcome: "done" | "failed" | "lost";
  } | null;
  /**
   * - `overdue`: it is past due and no process has started it.
   * - `lost`: the process of its last run died or was partitioned.
   * - `failed`: its last run failed.
   */
  readonly trouble: "overdue" | "lost" | "failed" | null;
}

/** A summary of all schedules. */
export interface SchedulesView {
  /** When the schedules were read. */
  readonly at: string;
  readonly total: number;
  /** The number inspected, which is capped. */
  readonly lookedAt: number;
  /** The number of inspected schedules that are overdue, lost or failed. */
  readonly inTrouble: number;
  /** A selection: unhealthy schedules first, then by due time. */
  readonly shown: readonly ScheduleView[];
  /** Keyspaces that could not be read, for example because no node has opened them. */
  readonly unreadable: readonly string[];
}

/** A node's lifecycle state. */
export type NodeState =
  | "active"
  /** A drain is moving its replicas away. */
  | "draining"
  /** It is drained and holds no voters. */
  | "drained"
  /** It called `deactivate`, and its replicas move away. */
  | "leaving"
  | "unreachable"
  /** It was unreachable for too long, and its replicas are being replaced. */
  | "purged";

/** A node. */
export interface NodeView {
  readonly name: string;
  /** Its machine's host name, or `null` until it has reported one. */
  readonly host: string | null;
  readonly zone: string;
  /** Its advertised address, or `null` for a standalone node. */
  readonly address: string | null;
  readonly state: NodeState;
  /** Whether it is too new for rebalancing (`nodeProbationPeriod`). */
  readonly onProbation: boolean;
  /** When it became unreachable, in ISO 8601, or `null`. */
  readonly unreachableSince: string | null;
  /** The version of raft-kv that it runs. */
  readonly version: string;
  /** How many Raft groups it votes in. */
  readonly voters: number;
  /** How many it leads. This and the following fields are `null` if it did not respond. */
  readonly leads: number | null;
  readonly uptimeSeconds: number | null;
  /** Resident memory of its process. */
  readonly memoryBytes: number | null;
  /** Memory used by keys and values, excluding the V8 heap. */
  readonly keysBytes: number | null;
  /** The `memory` option. Above half of it, keys are evicted to disk. */
  readonly keysBytesMax: number | null;
  /** The key cache's hit ratio, from 0 to 1. `null` before the first call. */
  readonly cacheHits?: number | null;
  /** Log and snapshots. */
  readonly diskBytes: number | null;
  /** Application requests in flight. */
  readonly requestsInFlight: number | null;
}

/** A consensus group, or a shard with the placement of its Raft group. */
export interface GroupView {
  readonly name: string;
  readonly id: number;
  /** The Raft group that it shares with other shards, if any. */
  readonly sharedGroup?: string | undefined;
  /** Whether it is one of raft-kv's internal groups. */
  readonly system: boolean;
  readonly leader: string | null;
  /** The current voters, preferred leader first. */
  readonly members: readonly string[];
  /** The non-voting members. */
  readonly learners: readonly string[];
  /** Nodes that are being added as voters or learners. */
  readonly joining: readonly string[];
  /** Members that are being removed. */
  readonly leaving: readonly string[];
  readonly replicas: number;
  readonly state: "ok" | "no leader" | "moving" | "new" | "removing";
}

/** A keyspace with its last reported statistics. */
export interface KeyspaceView {
  readonly name: string;
  readonly shards: number;
  readonly keys: number;
  readonly size: number;
  readonly load: number;
  /** Replicas of each shard. */
  readonly replicas: number;
  /** The durability level, or `null` if each node's option applies. */
  readonly durability: string | null;
  /** The election timeout in milliseconds, or `null` if each node's option applies. */
  readonly electionTimeout: number | null;
  /** Set if the keyspace has an ordered index, or is building one. */
  readonly ordered?: true;
  /** Its `SplitMergePolicy`. */
  readonly policy: { readonly [field: string]: number };
}

/** A split, merge or move that the automatic policy has started, or a move by `transferLeader`. */
export interface DecisionView {
  /** An ISO 8601 time. */
  readonly at: string;
  readonly keyspace: string;
  readonly kind: "split" | "merge" | "move";
  /** What changed, and the measurements that caused it. */
  readonly text: string;
}

/** A shard that is above its policy's limit or keeps its leader busy, and that no change helps. */
export interface BusyShardView {
  readonly keyspace: string;
  readonly shard: string;
  /** What was measured, and what prevents a split or a leader move. */
  readonly reason: string;
}

/** A shard's range, members and statistics. */
export interface ShardInformation {
  /** `<keyspace>_<start>`. */
  readonly name: string;
  /** First hash value of its range, 0 to 2^27 - 1. */
  readonly start: number;
  /** The end of its hash range, exclusive. */
  readonly end: number;
  /** Name of the node that leads it, `null` when none is known. */
  readonly leader: string | null;
  /**
   * The voters, preferred leader first, as reported by the leader. If it does not respond, the
   * target membership.
   */
  readonly members: readonly string[];
  /** Number of keys. */
  readonly keys: number;
  /** Sum of the sizes that commands returned, in the user's unit. */
  readonly size: number;
  /** Load of the last statistics interval, in the user's unit. */
  readonly load: number;
  /** `serving`, its phase in a split or merge, or `unknown` if no replica responded. */
  readonly state: string;
  /** The longest time that a split or merge blocked part of this shard, in milliseconds. */
  readonly longestPause: number;
  /** Only from `admin.shards`, for the automatic policy, and if the shard's leader responds. */
  readonly stored?: StoredBytes | undefined;
  /** Only from `admin.shards`: the Raft group that it shares with other shards, if any. */
  readonly sharedGroup?: string | undefined;
}

/** How near a shard with the automatic policy is to a split by size. */
export interface StoredBytes {
  /** The memory that its keys would use if none were evicted. */
  readonly bytes: number;
  /** The limit on its leader. A replica with less `memory` can cause an earlier split. */
  readonly bytesMax: number;
}

/** A shard in the result of `admin.top`. */
export interface HotShard {
  readonly shard: string;
  readonly keyspace: string;
  readonly leader: string | null;
  readonly keys: number;
  readonly size: number;
  /** Load in the last statistics interval, in the module's unit. */
  readonly load: number;
  /** Usage relative to the policy's thresholds. Above 1, the shard is due to split. */
  readonly filled: number;
}

/** The shards under the greatest load. */
export interface TopView {
  /** The interval over which load is measured, in milliseconds. */
  readonly intervalMs: number;
  readonly shards: readonly HotShard[];
}

/** A completed leadership transfer. */
export interface TransferredLeader {
  readonly group: string;
  readonly leader: string;
}

/** A drain's progress. */
export interface DrainView {
  readonly node: string;
  /** The number of Raft groups that still depend on the node. */
  readonly left: number;
  /** Unreachable nodes that block the drain until they return or are replaced. */
  readonly waitsFor: readonly string[];
  /** Keyspaces and groups that wait for another node to bind their code, as `keyspace jobs`. */
  readonly waitsForCode: readonly string[];
  readonly done: boolean;
}

/** Whether a node can stop without a group losing its quorum or the last voter with its code. */
export interface SafetyView {
  readonly node: string;
  readonly safe: boolean;
  /** The groups at risk, and why. A shared group is listed once, unless only some shards are at risk. */
  readonly reasons: readonly { readonly group: string; readonly reason: string }[];
}

/** The state of one replica at an index of its group's log. */
export interface ReplicaChecksum {
  readonly node: string;
  /** 16 hexadecimal digits, or `null` if the node returned none in time. */
  readonly checksum: string | null;
  /** Its state or its snapshot cannot be read. Then it has no checksum. */
  readonly damaged?: true;
}

/** The replicas of a group, compared at one index of its log. */
export interface GroupChecksums {
  readonly group: string;
  /** `null` if the group did not accept the checksum command. */
  readonly index: number | null;
  readonly replicas: readonly ReplicaChecksum[];
  /**
   * `different` includes damaged replicas. `incomplete` means that some replicas did not respond
   * and the others are equal.
   */
  readonly result: "equal" | "different" | "incomplete";
}

/** The result of `admin.verify`. */
export interface VerifyView {
  /** Every replica answered, and all replicas of each group are equal. */
  readonly verified: boolean;
  readonly groups: readonly GroupChecksums[];
}

/** A finished split or merge. */
export interface MovedShard {
  /** The source shard, which no longer exists after a merge. */
  readonly from: string;
  /** The destination shard. */
  readonly to: string;
}

/** The result of `admin.get`. */
export interface StoredValue {
  readonly found: boolean;
  /** The value; `null` when there is none. */
  readonly value: Json;
  /** Its size as the module's command returned it. */
  readonly size: number;
  readonly shard: string;
}

/** A page of keys. */
export interface KeysView {
  readonly keys: readonly Json[];
  /** The `from` cursor of the next page, or `null` on the last page. */
  readonly next: number | null;
}

/** Options of `recoverGroups`. */
export interface RecoverOptions {
  /** Names of the permanently lost nodes. */
  readonly lostNodes: readonly string[];
  /** Must be `true`: data held only by the lost nodes is abandoned. */
  readonly acceptDataLoss: true;
}

/** A declared index. It contains no application data. */
export interface IndexView {
  readonly keyspace: string;
  readonly name: string;
  readonly fields: readonly IndexField[];
  readonly unique: boolean;
  /** The share of the keys that is indexed, from 0 to 1; `null` while a shard has no leader. */
  readonly progress: number | null;
  /** Whether it is built and, if it is unique, has been found free of duplicates. */
  readonly isReady: boolean;
}
