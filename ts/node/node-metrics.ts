/** A node's Prometheus metrics: calls, engine, cluster and shards. A client has only the calls. */

import type { QueueReading } from "../admin/queues/monitor.ts";
import { raftGroupName } from "../admin/sharing.ts";
import { workflowKind } from "../admin/status/overview.ts";
import type { StreamsView } from "../admin/streams/types.ts";
import {
  type CallCounts,
  callsView,
  histogramOf,
  type Tally,
  totalOf,
} from "../admin/traffic/counts.ts";
import { overloadCounts } from "../base/flow/budget.ts";
import { Exposition, type Sample } from "../base/metrics/exposition.ts";
import { loopDelay } from "../base/metrics/loop-delay.ts";
import { VERSION } from "../base/version.ts";
import {
  DIRECTORY_NAME,
  type DirectoryShard,
  type DirectoryState,
} from "../cluster/directory/state.ts";
import { isOnProbation } from "../cluster/placement/safety.ts";
import { FLEET_GROUP } from "../cluster/placement/state.ts";
import type { RaftKVEvents } from "../config/logging/events.ts";
import { ownCallCounts } from "./core/call-counts.ts";
import type { Core } from "./core/core.ts";
import type { LocalKeyspaces } from "./keyspaces/local-keyspaces.ts";
import { unavailableGroups } from "./readiness.ts";

/** Options of `RaftFleet.metrics`. */
export interface MetricsOptions {
  /** Includes per-shard series. Default false, because there may be many. */
  readonly shards?: boolean | undefined;
}

/** A scrape waits this long for the queues' status, and otherwise reports the previous one. */
export const METRICS_QUEUE_WAIT_MS = 500;

const CALL_KINDS = ["command", "query", "transaction"] as const;

const CLUSTER_WIDE = "(cluster-wide, as seen by this node)";

/** Renders all metrics in the Prometheus text format. */
export function nodeMetrics(
  core: Core,
  keyspaces: LocalKeyspaces,
  queues: readonly QueueReading[],
  streams: readonly StreamsView[],
  { shards = false }: MetricsOptions = {},
): string {
  const out = new Exposition();
  ownCalls(out, core, keyspaces);
  if (core.reporter === undefined) clientCalls(out, core);
  leaderWork(out, core, keyspaces);
  idempotencyKeys(out, core);
  engine(out, core);
  cache(out, keyspaces);
  groups(out, core);
  cluster(out, core);
  deployment(out, core, keyspaces);
  restorePoints(out, core);
  if (keyspaces.directory !== undefined) directory(out, keyspaces.directory, shards);
  if (queues.length > 0) jobs(out, queues);
  if (streams.length > 0) consumers(out, streams);
  eventLoop(out);
  return out.text();
}

/** Renders a client's metrics, under the names that a member uses for its own calls. */
export function clientMetrics(core: Core, keyspaces: LocalKeyspaces): string {
  const out = new Exposition();
  ownCalls(out, core, keyspaces);
  const { queries, localReads } = callsView(ownCallCounts(core));
  out.gauge(
    "local_read_ratio",
    "The share of this client's queries that it answered itself, since it connected.",
    queries === 0 ? 0 : localReads / queries,
  );
  eventLoop(out);
  return out.text();
}

function ownCalls(out: Exposition, core: Core, keyspaces: LocalKeyspaces): void {
  out.gauge("build_info", "The running version; the value is always 1.", [
    [{ version: VERSION, node_version: process.version, node: core.nodeName }, 1],
  ]);
  calls(out, core, keyspaces);
  transactions(out, core);
  const failed = (caller: string, counts: CallCounts) =>
    CALL_KINDS.map((kind): Sample => [{ caller, kind }, totalOf(counts[`${kind}Failures`])]);
  // Prometheus sees no increase in a series that appears with its first failure, so these start at 0.
  out.counter("failed_calls_total", "Failed calls of this process, and of clients.", [
    ...failed("own", ownCallCounts(core)),
    ...(core.reporter === undefined ? failed("clients", core.clients.counts) : []),
  ]);
}

/** The calls that clients and shared processes have reported to this member. */
function clientCalls(out: Exposition, { clients: { counts } }: Core): void {
  const { commands, queries, localReads, transactions: commits } = callsView(counts);
  const by = (label: string, tally: Tally = {}) =>
    Object.entries(tally).map(([value, count]): Sample => [{ [label]: value }, count]);
  out.counter("client_commands_total", "Commands of clients.", commands);
  out.counter("client_queries_total", "Queries of clients, including local reads.", queries);
  out.counter("client_local_reads_total", "Queries that clients answered themselves.", localReads);
  out.counter("client_transactions_total", "Transactions of clients that succeeded.", commits);
  for (const kind of CALL_KINDS) {
    out.counter(
      `client_${kind}_failures_total`,
      `Failed ${kind} calls of clients, by the error's code.`,
      by("code", counts[`${kind}Failures`]),
    );
    out.histogram(`client_${kind}_duration_seconds`, `End-to-end ${kind} latency of clients.`, [
      [{}, histogramOf(counts, `${kind}Latency`)],
    ]);
    if (kind === "query") continue;
    out.counter(
      `client_${kind}_retries_total`,
      `Attempts of clients that did not complete their ${kind}, by reason.`,
      by("reason", counts[`${kind}Retries`]),
    );
  }
}

function calls(out: Exposition, { client }: Core, keyspaces: LocalKeyspaces): void {
  const { metrics } = client;
  const durations = [...metrics.durations].flatMap(([route, { ok, error }]) => {
    const keyspace = keyspaces.keyspaceOf(route);
    if (keyspace === undefined) return [];
    return [
      [{ keyspace, outcome: "ok" }, ok],
      [{ keyspace, outcome: "error" }, error],
    ] as const;
  });
  out.histogram(
    "command_duration_seconds",
    "Command latency. Sampled: the first command of each tick.",
    durations,
  );
  const asked = keyspaces.metrics.queryMetrics();
  out.histogram(
    "query_duration_seconds",
    "Query latency. Sampled: one query of a keyspace in 64.",
    asked.map(({ name, durations: taken }) => [{ keyspace: name }, taken]),
  );
  out.counter(
    "queries_total",
    "Queries made by the application on this node.",
    asked.map(({ name, count }) => [{ keyspace: name }, count]),
  );
  out.counter(
    "follower_reads_total",
    "Linearizable queries on shards that this node follows: local, or why they were forwarded.",
    asked.flatMap(({ name, onFollowers }) =>
      Object.entries(onFollowers ?? {}).map(([outcome, count]): Sample => {
        return [{ keyspace: name, outcome: snakeCase(outcome) }, count];
      }),
    ),
  );
  out.counter(
    "engine_reads_total",
    "Forwarded queries that the leader answered without its event loop.",
    asked.map(({ name, byRemoteEngines }) => [{ keyspace: name }, byRemoteEngines]),
  );
  out.counter(
    "commands_total",
    "Commands sent by this node, including internal ones.",
    client.sent,
  );
  out.counter(
    "engine_writes_total",
    "Commands of this node that the leader applied without its event loop.",
    client.appliedAsPuts,
  );
  out.gauge("requests_in_flight", "Commands awaiting a result.", client.inFlight);
  out.counter(
    "command_retries_total",
    "Attempts that did not complete their command, by reason.",
    Object.entries(metrics.retries).map(([reason, count]) => [{ reason }, count]),
  );
  out.counter(
    "command_failures_total",
    "Commands that failed, by the error's code.",
    [...metrics.failures].map(([code, count]) => [{ code }, count]),
  );
  out.counter(
    "query_failures_total",
    "Queries that failed, by the error's code.",
    [...metrics.queryFailures].map(([code, count]) => [{ code }, count]),
  );
  out.counter(
    "overloaded_total",
    "OVERLOADED errors raised in this process, by exhausted budget.",
    [...overloadCounts].map(([budget, count]) => [{ budget }, count]),
  );
}

function transactions(out: Exposition, { coordinator }: Core): void {
  const { commits, retries, failures, durations } = coordinator.metrics;
  out.histogram("transaction_duration_seconds", "Transaction latency.", [[{}, durations]]);
  out.counter("transactions_total", "Transactions of this node that succeeded.", commits);
  out.counter(
    "transaction_retries_total",
    "Attempts that did not complete their transaction, by reason.",
    Object.entries(retries).map(([reason, count]) => [{ reason }, count]),
  );
  out.counter(
    "transaction_failures_total",
    "Transactions that failed, by the error's code.",
    [...failures].map(([code, count]) => [{ code }, count]),
  );
}

function leaderWork(out: Exposition, { coordinator }: Core, keyspaces: LocalKeyspaces): void {
  const { recoveries } = coordinator.metrics;
  const { lockedKeys, oldestLockMs } = keyspaces.metrics.transactionLocks();
  out.gauge(
    "hook_calls_waiting",
    "Pending calls of a keyspace's untilDone hook on this node, including retries.",
    [...keyspaces.metrics.hookCallsWaiting()].map(([keyspace, count]) => [{ keyspace }, count]),
  );
  out.counter(
    "transaction_recoveries_total",
    "Intents that this leader resolved because no outcome arrived in time.",
    recoveries,
  );
  out.gauge("transaction_locked_keys", "Keys locked on the shards led here.", lockedKeys);
  out.gauge("transaction_oldest_lock_seconds", "Age of the oldest such lock.", oldestLockMs / 1000);
}

function idempotencyKeys(out: Exposition, core: Core): void {
  const shards = [...core.host.all()].flatMap(({ group }) => core.engine.shardInfo(group) ?? []);
  const total = (field: "ids" | "idBytes") => sum(shards.map((shard) => shard[field]));
  out.gauge("idempotency_keys", "Idempotency keys in this node's replicas.", total("ids"));
  out.gauge("idempotency_key_bytes", "Memory that they use.", total("idBytes"));
  out.gauge(
    "idempotency_capacity_used_max",
    "Share of this node's budget for them that is in use. From 1, new ones are refused.",
    core.idBudget.used(),
  );
}

function engine(out: Exposition, core: Core): void {
  const of = core.engine.statistics();
  out.counter("proposals_total", "Entries that this node proposed as leader.", of.entriesProposed);
  out.counter(
    "entries_applied_total",
    "Entries with commands delivered to this node's replicas.",
    of.entriesApplied,
  );
  out.counter(
    "proposals_refused_total",
    "Commands rejected after the engine accepted them.",
    of.commandsRefused,
  );
  out.gauge("proposals_pending", "Commands accepted and not yet applied.", of.pendingCommands);
  out.gauge(
    "proposals_pending_bytes",
    "Bytes of commands accepted and not yet applied.",
    of.pendingBytes,
  );
  out.gauge(
    "apply_queue_bytes",
    "Bytes of committed entries that wait to be applied here.",
    of.eventBytes,
  );
  out.gauge("replica_lag_seconds", "Lag of this node's replicas.", of.lagSeconds);
  out.gauge("replicas_damaged", "Damaged local replicas awaiting repair.", of.groupsDamaged);
  out.gauge("disk_slow", "1 while the disk does not keep up.", Number(of.isDiskSlow));
  out.gauge("network_slow", "1 while most other nodes answer slowly.", Number(of.isNetworkSlow));
  out.counter("snapshots_total", "Snapshots that this node wrote.", of.snapshots);
  out.counter("log_rounds_total", "Commit batches written to the WAL.", of.journalRounds);
  out.counter("log_flushes_total", "Syncs of the WAL to disk.", of.journalFlushes);
  out.gauge(
    "log_last_flush_duration_seconds",
    "Time to write and sync the last commit batch.",
    of.journalLastFlushNanoseconds / 1e9,
  );
  out.gauge(
    "log_cached_bytes",
    "Bytes of entries that the log keeps in memory.",
    of.journalCachedBytes,
  );
  out.gauge(
    "keys_memory_bytes",
    "Memory used by keys that are not evicted to disk.",
    of.shardBytes,
  );
  out.gauge("store_disk_bytes", "Bytes that the node's data takes on disk.", of.journalDiskBytes);
  readLeases(out, of);
}

function readLeases(out: Exposition, of: ReturnType<Core["engine"]["statistics"]>): void {
  out.gauge("read_leases_held", "Shards on which this node holds a read lease.", of.readLeasesHeld);
  out.gauge(
    "read_leases_granted",
    "Read leases running on the shards that this node leads.",
    of.readLeasesGranted,
  );
  out.counter(
    "read_lease_waits_total",
    "Acknowledgements that this node held back until a lease holder had the entry.",
    of.readLeaseWaits,
  );
  out.counter(
    "read_lease_wait_seconds_total",
    "Time for which those acknowledgements were held back.",
    of.readLeaseWaitSeconds,
  );
  out.counter(
    "read_lease_backoffs_total",
    "Times that this node stopped granting leases to a follower that delayed writes.",
    of.readLeaseBackoffs,
  );
}

function cache(out: Exposition, keyspaces: LocalKeyspaces): void {
  const { calls, misses } = keyspaces.metrics.cache();
  out.counter("cache_calls_total", "Commands and queries that this node ran on keys.", calls);
  out.counter("cache_misses_total", "Key lookups that missed the cache.", misses);
}

function groups(out: Exposition, core: Core): void {
  const unavailable = new Set(Object.values(unavailableGroups(core)).flat());
  let leader = 0;
  let follower = 0;
  for (const id of [FLEET_GROUP, ...core.groups.storedRaftGroups()]) {
    const [replica, record] = [core.host.replica(id), core.fleet.groups.byId(id)];
    const name = record === undefined ? replica?.name : raftGroupName(core.fleet, record);
    // The leader of an idle group does not step down when it loses its quorum.
    if (replica?.leading && !unavailable.has(name ?? "")) leader++;
    else follower++;
  }
  out.gauge("groups", "Raft groups of which this node holds a replica, by its role.", [
    [{ role: "leader" }, leader],
    [{ role: "follower" }, follower],
  ]);
  out.gauge(
    "groups_without_leader",
    "Groups of this node that have no leader that can take calls.",
    unavailable.size,
  );
  const count = (name: keyof RaftKVEvents) => core.events.counts.get(name) ?? 0;
  out.counter(
    "leader_changes_total",
    "Leader changes of Raft groups that this node saw.",
    core.leaderChanges,
  );
  out.counter("splits_total", "Splits that this node carried out.", count("split"));
  out.counter("merges_total", "Merges that this node carried out.", count("merge"));
  out.counter("warnings_total", "Warning events emitted by this node.", count("warning"));
  out.counter(
    "replica_divergences_total",
    "Times that a replica's state was found to differ.",
    count("replicaDivergence"),
  );
}

function cluster(out: Exposition, core: Core): void {
  const gone = core.controller.unreachableNodes();
  const peers: Sample[] = [];
  for (const { id, name } of core.fleet.nodes.values()) {
    if (id !== core.nodeId) peers.push([{ peer: name }, gone.has(id) ? 0 : 1]);
  }
  out.gauge("peer_up", "Whether this node reaches another.", peers);
  const moving = core.fleet.groups.raftGroups().filter((one) => one.confirmed !== one.version);
  out.gauge("nodes", `Nodes of the cluster ${CLUSTER_WIDE}.`, core.fleet.nodes.size);
  const onProbation = [...core.fleet.nodes.keys()].filter((id) => isOnProbation(core.fleet, id));
  out.gauge("nodes_on_probation", `Nodes on probation ${CLUSTER_WIDE}.`, onProbation.length);
  out.gauge(
    "groups_moving",
    `Groups with a pending membership change ${CLUSTER_WIDE}.`,
    moving.length,
  );
}

function deployment(out: Exposition, core: Core, keyspaces: LocalKeyspaces): void {
  out.gauge(
    "keyspace_code_info",
    "The fingerprint of the keyspace's module on this node; the value is always 1.",
    [...keyspaces.metrics.fingerprints()].map(([keyspace, fingerprint]) => [
      { keyspace, fingerprint },
      1,
    ]),
  );
  out.gauge(
    "cluster_conflict",
    "1 while this node is in contact with another cluster that has the same name.",
    Number(core.clusterConflict.current !== undefined),
  );
}

/** A series that is not known yet is omitted, since 0 would look like a fresh point. */
function restorePoints(out: Exposition, { settings, fleet }: Core): void {
  const record = fleet.restorePoints;
  if (settings.backup === undefined && record === undefined) return;
  const gauge = (name: string, help: string, value: number | undefined) =>
    out.gauge(name, help, value === undefined ? [] : [[{}, value]]);
  const seconds = (ms: number | undefined) => (ms === undefined ? ms : Math.max(0, ms) / 1000);
  const last = record?.last ?? undefined;
  gauge(
    "restore_point_interval_seconds",
    "The time between restore points, on a member with the backup option.",
    seconds(settings.backup?.every),
  );
  gauge(
    "restore_point_age_seconds",
    `Age of the last restore point ${CLUSTER_WIDE}.`,
    seconds(last && Date.now() - last.time),
  );
  gauge(
    "restore_point_duration_seconds",
    `Time that writing it took ${CLUSTER_WIDE}.`,
    seconds(last?.durationMs),
  );
  gauge(
    "restore_point_uploaded_bytes",
    `Bytes that it added ${CLUSTER_WIDE}.`,
    last?.uploadedBytes,
  );
  gauge(
    "restore_point_omitted_keyspaces",
    `Keyspaces that it could not read ${CLUSTER_WIDE}.`,
    last && (last.omitted?.length ?? 0),
  );
  gauge("restore_point_failures", `Failed attempts since then ${CLUSTER_WIDE}.`, record?.failures);
  gauge(
    "restore_point_failure_age_seconds",
    `Time since the last failed attempt ${CLUSTER_WIDE}.`,
    seconds(record?.lastFailure ? Date.now() - record.lastFailure.at : undefined),
  );
}

function directory(out: Exposition, { keyspaces, workflows }: DirectoryState, each: boolean): void {
  const all = [...keyspaces.values()];
  const of = (value: (shards: readonly DirectoryShard[]) => number): Sample[] =>
    all.map(({ name, shards }) => [{ keyspace: name }, value(shards)]);
  out.gauge(
    "shards",
    `Shards ${CLUSTER_WIDE}.`,
    of((shards) => shards.length),
  );
  for (const field of ["keys", "size", "load"] as const) {
    const values = (shards: readonly DirectoryShard[]) =>
      shards.map(({ statistics }) => statistics?.[field] ?? 0);
    const what = field === "load" ? "load per statistics interval" : field;
    out.gauge(
      `keyspace_${field}`,
      `The keyspace's ${what} ${CLUSTER_WIDE}.`,
      of((s) => sum(values(s))),
    );
    out.gauge(
      `shard_${field}_max`,
      `Greatest ${what} of a shard ${CLUSTER_WIDE}.`,
      of((s) => Math.max(0, ...values(s))),
    );
    out.gauge(
      `shard_${field}_median`,
      `Median ${what} of the shards ${CLUSTER_WIDE}.`,
      of((s) => median(values(s))),
    );
    if (!each) continue;
    const single = all.flatMap(({ name, shards }) =>
      shards.map((shard): Sample => {
        return [{ keyspace: name, shard: shard.name }, shard.statistics?.[field] ?? 0];
      }),
    );
    out.gauge(`shard_${field}`, `The shard's ${what} ${CLUSTER_WIDE}.`, single);
  }
  const kinds = ["split", "merge", "move", "register", "deregister"] as const;
  out.gauge(
    "workflows",
    `Workflows in progress in ${DIRECTORY_NAME} ${CLUSTER_WIDE}.`,
    kinds.map((kind) => [
      { kind },
      [...workflows.values()].filter((workflow) => workflowKind(workflow) === kind).length,
    ]),
  );
}

const JOB_TOTALS = [
  ["queue_completed_total", "completed", "Jobs that completed"],
  ["queue_failed_total", "failed", "Jobs that failed permanently"],
  ["queue_failed_attempts_total", "failedAttempts", "Attempts whose handler failed"],
] as const;

function jobs(out: Exposition, queues: readonly QueueReading[]): void {
  out.gauge(
    "queue_up",
    "1 if this node could read the queue's status.",
    queues.map(({ keyspace, status }) => [{ keyspace }, Number(status !== null)]),
  );
  const known = queues.flatMap(({ keyspace, status, ageMs }) =>
    status === null ? [] : [{ keyspace, ageMs, ...status }],
  );
  for (const [name, field, what] of JOB_TOTALS) {
    out.counter(
      name,
      `${what} ${CLUSTER_WIDE}.`,
      queues.flatMap(({ keyspace, totals }): Sample[] =>
        totals === undefined ? [] : [[{ keyspace }, totals[field]]],
      ),
    );
  }
  const states = ["waiting", "delayed", "active", "dead"] as const;
  out.gauge(
    "queue_jobs",
    `Jobs by state ${CLUSTER_WIDE}.`,
    known.flatMap((queue) =>
      states.map((state): Sample => [{ keyspace: queue.keyspace, state }, queue[state]]),
    ),
  );
  out.gauge(
    "queue_oldest_waiting_seconds",
    `Time that the oldest runnable job has waited, or 0 if none waits ${CLUSTER_WIDE}.`,
    known
      .filter(({ waiting, oldestWaitingAge }) => waiting === 0 || oldestWaitingAge !== null)
      .map(({ keyspace, oldestWaitingAge }) => [{ keyspace }, (oldestWaitingAge ?? 0) / 1000]),
  );
  out.gauge(
    "queue_paused",
    `1 while the queue is paused ${CLUSTER_WIDE}.`,
    known.map(({ keyspace, paused }) => [{ keyspace }, Number(paused)]),
  );
  out.gauge(
    "queue_status_age_seconds",
    "Time since this node read the queue's status.",
    known.map(({ keyspace, ageMs }) => [{ keyspace }, Math.round(ageMs) / 1000]),
  );
}

const CONSUMER_GAUGES = [
  ["stream_consumer_lag", "lag", "Entries that the consumer has yet to process"],
  ["stream_consumer_failing_streams", "streamsFailing", "Streams on which its handler is failing"],
] as const;

function consumers(out: Exposition, streams: readonly StreamsView[]): void {
  out.gauge(
    "streams_up",
    "1 if this node could read the status of the streams.",
    streams.map(({ keyspace, status }) => [{ keyspace }, Number(status !== null)]),
  );
  for (const [name, field, what] of CONSUMER_GAUGES) {
    const samples = streams.flatMap(({ keyspace, status }) =>
      (status?.consumers ?? []).map((it): Sample => [{ keyspace, consumer: it.name }, it[field]]),
    );
    out.gauge(name, `${what} ${CLUSTER_WIDE}.`, samples);
  }
}

function eventLoop(out: Exposition): void {
  const { median: p50, p99, max } = loopDelay();
  out.summary("event_loop_delay_seconds", "Event-loop delay in the last one to two minutes.", [
    [{ quantile: "0.5" }, p50],
    [{ quantile: "0.99" }, p99],
    [{ quantile: "1" }, max],
  ]);
}

function snakeCase(name: string): string {
  return name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}

function median(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b);
  return sorted[Math.floor(sorted.length / 2)] ?? 0;
}
