/** The JSON messages sent to the dashboard page. Field names are wire format. */
import type { ValuePreview } from "../browse-types.ts";
import type { JobOutcomes, JobView, QueueView } from "../queues/types.ts";
import type {
  ClientsView,
  IndexView,
  NodeView,
  RestorePointsView,
  SchedulesView,
  SnapshotView,
  StoredBytes,
  TransactionsView,
  TransferView,
} from "../types.ts";

/** The size of the hash space. */
export const HASHES = 2 ** 27;

/** The routes that expose or change stored data. The page uses no others. */
export const DATA_PATHS = {
  keys: "/dashboard/keys",
  value: "/dashboard/value",
  jobs: "/dashboard/jobs",
  retry: "/v1/queue/retry",
  remove: "/v1/queue/remove",
  cancel: "/v1/queue/cancel",
  drain: "/v1/queue/drain",
  retryDead: "/v1/queue/retry-dead",
  removeDead: "/v1/queue/remove-dead",
  pause: "/v1/queue/pause",
  resume: "/v1/queue/resume",
} as const;

/** The beginning of a value's text. */
export type ValueText = Pick<ValuePreview, "text" | "isTruncated">;

/** A job in the queue view. */
export interface ListedJob extends JobView<ValueText> {
  /** Its data on one line. */
  readonly summary: ValueText;
}

/** Upper bounds in seconds, or `null` if there were no requests. */
export interface Latency {
  readonly median: number | null;
  readonly p99: number | null;
}

/** Recent calls of the members and their clients. */
export interface Rates {
  readonly commandsPerSecond: number;
  readonly queriesPerSecond: number;
  /** Commands in flight. */
  readonly inFlight: number;
  readonly command: Latency;
  readonly query: Latency;
  readonly localReadsPerSecond: number;
  readonly transactionsPerSecond: number;
  readonly failuresPerSecond: number;
  readonly transaction: Latency;
  /** The most frequent error code, if a call has failed. */
  readonly failureCode?: string;
  /** How many members are covered. */
  readonly members: number;
  /** Set while the other members are not polled, because nobody is viewing. */
  readonly isPartial?: true;
}

/** One point of the time series. */
export interface Sample {
  /** Milliseconds since 1970. */
  readonly at: number;
  readonly rates: Rates;
  /**
   * For each keyspace, `CELL_NUMBERS` numbers in turn for each of its shards, in order of hash
   * values: the first hash value, the load of the last statistics interval, the number of keys.
   * Load and keys are `null` until the shard's leader has reported them for its range.
   */
  readonly cells: Readonly<Record<string, readonly (number | null)[]>>;
}

/** Numbers of a cell in `Sample.cells`. */
export const CELL_NUMBERS = 3;

/** A shard boundary that appeared or disappeared. */
export interface BoundaryChange {
  readonly at: number;
  readonly kind: "split" | "merge";
  readonly keyspace: string;
  /** The first hash above the boundary. */
  readonly hash: number;
}

/** An entry of the event log. */
export interface ClusterEvent {
  /** A sequence number that identifies the event to the page. */
  readonly number: number;
  readonly at: number;
  readonly kind: string;
  readonly text: string;
  /** The keyspace on whose page it is listed too. */
  readonly keyspace?: string;
  /** The shared group on whose keyspaces' pages it is listed too. */
  readonly sharedGroup?: string;
}

/** A node of the cluster, as the serving node sees it. */
export interface NodeSummary {
  readonly name: string;
  /** `null` until the node has reported it. */
  readonly host: string | null;
  readonly zone: string;
  readonly address: string | null;
  readonly health: NodeView["state"] | "probation" | "unknown";
  /** Groups in which it votes. */
  readonly voters: number;
  /** Groups that it leads, as far as the serving node knows. */
  readonly leads: number;
}

/** A Raft group, or a shard that the leader of its shared group does not serve. */
export interface GroupSummary {
  readonly name: string;
  /** Set if it has several shards. */
  readonly shards?: readonly string[];
  /** `null`: none, or none that the serving node knows of. */
  readonly leader: string | null;
  /** Nodes that vote in it now. */
  readonly members: readonly string[];
  /** Pending membership changes. */
  readonly joining: readonly string[];
  readonly leaving: readonly string[];
  readonly state: "ok" | "moving" | "new" | "removing" | "no leader" | "unknown";
}

/** A shard; figures are `null` until its leader has reported them, and while it cannot. */
export interface ShardSummary {
  readonly name: string;
  readonly start: number;
  /** The end of its hash range, exclusive. */
  readonly end: number;
  readonly keys: number | null;
  /** In the unit of the keyspace's own code, as is the load. */
  readonly size: number | null;
  readonly load: number | null;
  /** Usage relative to the policy's thresholds. Above 1, the shard is due to split. */
  readonly filled: number | null;
  /** Its stored bytes. */
  readonly bytes?: number | undefined;
  /** Only under the automatic policy, once the leader has reported. */
  readonly stored?: StoredBytes | undefined;
  /** `null`: none, or none that the serving node knows of. */
  readonly leader: string | null;
  /** The Raft group that it shares with other shards, if any. */
  readonly sharedGroup?: string | undefined;
  /** A split, merge or move that it takes part in. */
  readonly doing: string | null;
}

/** The fields of an explicit policy that the page shows. */
export interface PolicyLimits {
  readonly minShards: number;
  readonly maxShards: number;
  readonly maxKeysPerShard?: number | undefined;
  readonly maxSizePerShard?: number | undefined;
  readonly maxLoadPerShard?: number | undefined;
}

/** A keyspace. */
export interface KeyspaceSummary {
  readonly name: string;
  /** The kind of its built-in module, or `null` for an application's. */
  readonly kind: string | null;
  readonly policy: "automatic" | PolicyLimits;
  /** The automatic policy's latest changes, oldest first. */
  readonly decisions?: readonly { readonly at: number; readonly text: string }[];
  /** How many shards there are; `shards` may list fewer. */
  readonly count: number;
  /** `null` until every shard has reported its count. */
  readonly keys: number | null;
  /** The stored bytes, if every shard's leader has reported them. */
  readonly bytes?: number | undefined;
  /** Shards that lack a leader or a quorum. */
  readonly withoutLeader: number;
  readonly shards: readonly ShardSummary[];
}

/** A queue. */
export interface QueueSummary extends QueueView {
  /** Omitted until the queue was read twice. */
  readonly perSecond?: JobOutcomes;
}

/** The cluster as the serving node knows it. */
export interface NodeState {
  /** The name of the serving node. */
  readonly node: string;
  readonly cluster: string;
  readonly version: string;
  /** The serving node's readiness. */
  readonly ready: boolean;
  readonly reasons: readonly string[];
  /** As in `status`. */
  readonly healthy: boolean;
  readonly problems: readonly string[];
  /** Risks that do not affect health. */
  readonly warnings: readonly string[];
  /** As in `status`. The view lists them among its events. */
  readonly decisions?: readonly { readonly at: string; readonly text: string }[];
  /** As in `status`. */
  readonly transfers: readonly TransferView[];
  readonly snapshots: readonly SnapshotView[];
  readonly busyShards: readonly Readonly<Record<"keyspace" | "shard" | "reason", string>>[];
  readonly nodes: readonly NodeSummary[];
  /** The serving node's memory and disk bytes and cache hit ratio. */
  readonly storage: {
    readonly memory: number;
    readonly disk: number;
    readonly hits: number | null;
  };
  /** The total. `groups` may list fewer, unhealthy ones first. */
  readonly groupCount: number;
  readonly groups: readonly GroupSummary[];
  /** How many keyspaces there are; `keyspaces` may list fewer. */
  readonly keyspaceCount: number;
  readonly keyspaces: readonly KeyspaceSummary[];
  /** Of all reachable members. Omitted until one has seen a transaction. */
  readonly transactions?: TransactionsView | undefined;
  /** As in `status`. */
  readonly restorePoints?: RestorePointsView | undefined;
  /** The interval over which load is measured, in milliseconds. */
  readonly loadInterval: number;
  readonly queues: readonly QueueSummary[];
  /** The declared indexes of the listed keyspaces. */
  readonly indexes: readonly IndexView[];
  readonly clients: ClientsView;
  /** Omitted if there are none. */
  readonly schedules?: SchedulesView;
}

/** The periodic update. */
export interface View extends NodeState {
  readonly at: number;
  /** The newest sample. */
  readonly sample: Sample;
  readonly marks: readonly BoundaryChange[];
  readonly happenings: readonly ClusterEvent[];
  /** Set by the page once it has lost its node. */
  readonly isStale?: true;
}

/** The first message of a stream. */
export interface HistoryMessage {
  readonly samples: readonly Sample[];
}
