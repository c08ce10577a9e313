/** Projects the cluster's status, the directory and the node's counters for the dashboard. */

import type { DashboardNode, DashboardSource } from "../../admin/dashboard/dashboard.ts";
import type { EventReport } from "../../admin/dashboard/event-log.ts";
import { type KeyspaceSample, total } from "../../admin/dashboard/history.ts";
import { fairQuota } from "../../admin/dashboard/quota.ts";
import { type ClusterCounters, type Counters, JobRates } from "../../admin/dashboard/rates.ts";
import type { KeyspaceSummary, NodeState, NodeSummary } from "../../admin/dashboard/types.ts";
import type { QueueMonitor, QueuePorts, QueueReading } from "../../admin/queues/monitor.ts";
import { raftGroupViews } from "../../admin/sharing.ts";
import {
  byName,
  type Overview,
  overviewPoller,
  storedBytesOf,
  workflowKind,
} from "../../admin/status/overview.ts";
import type { GroupView, IndexView, NodeView, StoredBytes } from "../../admin/types.ts";
import { within } from "../../base/flow/deadline.ts";
import { DASHBOARD_KEYSPACES_MAX } from "../../base/limits.ts";
import { residentBytes } from "../../base/metrics/process-memory.ts";
import { isAutomatic, loadRatio, type ShardCounts } from "../../base/policy.ts";
import {
  DIRECTORY_NAME,
  type DirectoryShard,
  type DirectoryState,
  type KeyspaceEntry,
} from "../../cluster/directory/state.ts";
import type { RaftKVEventEmitter } from "../../config/logging/events.ts";
import type { Core } from "../core/core.ts";
import type { LocalKeyspaces } from "../keyspaces/local-keyspaces.ts";
import { readinessOf } from "../readiness.ts";
import { ClusterChanges, followEvents, lacksQuorum } from "./dashboard-events.ts";
import { builtInKindOf } from "./queue-source.ts";

/** Groups that the dashboard lists. */
const DASHBOARD_GROUPS_MAX = 500;
/** Shards of a keyspace that the dashboard lists. */
const DASHBOARD_SHARDS_MAX = 500;
/** Shards that the dashboard lists for all keyspaces together. */
const DASHBOARD_SHARDS_TOTAL_MAX = 4_000;

/** A view waits this long for the status and the queues, and otherwise shows the previous ones. */
const VIEW_WAIT_MS = 200;
/** A poll's results are used for this long. It exceeds the time that a silent peer delays one. */
const POLL_AGE_MS_MAX = 5_000;
/** Each queue lengthens the interval between reads by this, which bounds their total rate. */
const QUEUE_INTERVAL_MS = 100;

/** The active node. */
export interface ActiveNode {
  readonly core: Core;
  readonly keyspaces: LocalKeyspaces;
}

/** The names of the groups that lack a leader or a quorum. */
type Outage = ReadonlySet<string>;

/** A data source that follows the currently active node across restarts. */
export function dashboardSource(
  active: () => ActiveNode | undefined,
  events: RaftKVEventEmitter,
  ports: () => QueuePorts,
): DashboardSource {
  let shown: NodeDashboardView | undefined;
  return {
    node() {
      const now = active();
      if (shown?.active !== now) shown = now && new NodeDashboardView(now, ports());
      return shown;
    },
    follow: (onEvent) => followEvents(events, () => shown?.cluster, onEvent),
  };
}

class NodeDashboardView implements DashboardNode {
  readonly active: ActiveNode;
  readonly cluster: ClusterChanges;
  private readonly queues: QueueMonitor;
  private readonly poll: () => Promise<Overview>;
  private polling: Promise<Overview> | undefined;
  private latest: Overview | undefined;
  private latestAt = Number.NEGATIVE_INFINITY;
  private readonly jobRates = new JobRates();

  constructor(active: ActiveNode, ports: QueuePorts) {
    this.active = active;
    this.cluster = new ClusterChanges(active.core, active.keyspaces);
    this.queues = ports.queues;
    this.poll = overviewPoller(ports);
  }

  async state(): Promise<NodeState> {
    const { core, keyspaces } = this.active;
    // Read these first: the engine may close while waiting for peers.
    const readiness = readinessOf(core);
    const storage = {
      memory: residentBytes(),
      disk: core.engine.statistics().journalDiskBytes,
      hits: keyspaces.metrics.cacheHits(),
    };
    const queueIntervalMs = QUEUE_INTERVAL_MS * this.queues.source.names().length;
    const [{ status, nodes, groups: polled, reports }, readings] = await Promise.all([
      this.overview(),
      this.queues.read(VIEW_WAIT_MS, queueIntervalMs),
    ]);
    // A failure delays the poll, but this node's own connections show it at once.
    const [outage, gone] = [this.outage(), core.controller.unreachableNodes()];
    const goneNames = new Set([...gone.keys()].map((id) => core.nameOf(id)));
    const groups = polled.map((group) => currentGroup(group, outage, goneNames));
    const raftGroups = raftGroupViews(groups);
    const listed = keyspacesOf(keyspaces, groups, reports, outage);
    const { node, version, healthy, problems, warnings, transactions, schedules } = status;
    return {
      ...{ node, version, healthy, problems, warnings, transactions, storage },
      ...readiness,
      cluster: status.clusterName,
      nodes: nodes.map((it) => nodeOf(it, goneNames.has(it.name))),
      groupCount: raftGroups.length,
      groups: raftGroups.toSorted((a, b) => rank(a) - rank(b)).slice(0, DASHBOARD_GROUPS_MAX),
      ...listed,
      indexes: indexesOf(listed.keyspaces, status.indexes ?? []),
      decisions: status.decisions ?? [],
      transfers: status.transfers,
      snapshots: status.snapshots ?? [],
      busyShards: status.busyShards ?? [],
      loadInterval: core.settings.statsCollectionInterval,
      queues: this.jobRates.summarize(
        readings.map((it) => currentOf(it, queueIntervalMs, keyspaces.directory, outage)),
      ),
      clients: status.clients,
      restorePoints: status.restorePoints,
      ...((schedules.total > 0 || schedules.unreadable.length > 0) && { schedules }),
    };
  }

  /** A slow peer must not freeze the page. */
  private async overview(): Promise<Overview> {
    this.polling ??= this.poll()
      .then((overview) => {
        this.latest = overview;
        this.latestAt = performance.now();
        return overview;
      })
      .finally(() => (this.polling = undefined));
    const before = this.recent();
    if (before === undefined) return this.polling;
    // The next view polls again, and this node may be closing.
    await within(this.polling, VIEW_WAIT_MS, undefined).catch(() => undefined);
    return this.latest ?? before;
  }

  private recent(): Overview | undefined {
    return performance.now() - this.latestAt < POLL_AGE_MS_MAX ? this.latest : undefined;
  }

  /** Without a viewer there is no poll, and only the loss of a quorum is noticed. */
  private outage(): Outage {
    const { fleet, controller } = this.active.core;
    const gone = controller.unreachableNodes();
    const groups = [
      ...(gone.size === 0 ? [] : fleet.groups.values().filter((it) => lacksQuorum(it, gone))),
      ...(this.recent()?.groups.filter(({ state }) => state === "no leader") ?? []),
    ];
    return new Set(groups.map(({ name }) => name));
  }

  changes(): EventReport[] {
    const { cluster } = this;
    const polled = this.recent()?.groups.filter(({ state }) => state !== "removing") ?? [];
    return [
      ...cluster.ofNodes(),
      ...raftGroupViews(polled).flatMap(({ name, leader }) => cluster.ofPolledLeader(name, leader)),
    ];
  }

  sampled(): KeyspaceSample[] {
    return sampledOf(this.active.keyspaces.directory, this.outage());
  }

  counters(): ClusterCounters {
    const { core } = this.active;
    const polled = this.recent();
    const byNode = new Map<number, Counters>();
    let inFlight = 0;
    for (const [node, report] of polled?.reports ?? []) {
      if (report === undefined || node === core.nodeId) continue;
      byNode.set(node, report.traffic);
      inFlight += report.requestsInFlight;
    }
    for (const client of polled?.status.clients.shown ?? []) inFlight += client.inFlight;
    // A shared process is no member. Its calls reach the members by report, like a client's.
    if (core.reporter === undefined) {
      byNode.set(core.nodeId, core.reports.counters());
      inFlight += core.client.inFlight;
    }
    const isAlone = core.reporter === undefined && core.fleet.nodes.size === 1;
    return { byNode, inFlight, isPartial: polled === undefined && !isAlone };
  }
}

/** The directory keeps a shard's last statistics while it, or the shard, cannot renew them. */
function statisticsOf({ name, statistics }: DirectoryShard, outage: Outage): ShardCounts | null {
  return outage.has(name) || outage.has(DIRECTORY_NAME) ? null : statistics;
}

/** The monitor keeps a queue's last status while a read is pending, which can take seconds. */
function currentOf(
  reading: QueueReading,
  intervalMs: number,
  directory: DirectoryState | undefined,
  outage: Outage,
): QueueReading {
  const shards = directory?.keyspaces.get(reading.keyspace)?.shards ?? [];
  const isDown = shards.length > 0 && shards.every(({ name }) => outage.has(name));
  if (!isDown && reading.ageMs < intervalMs + POLL_AGE_MS_MAX) return reading;
  const error = isDown ? "NO_LEADER" : (reading.error ?? "TIMEOUT");
  return { ...reading, status: null, error, totals: undefined };
}

/** Unhealthy groups come first. */
function rank({ state }: GroupView): number {
  if (state === "no leader") return 0;
  return state === "ok" ? 2 : 1;
}

function indexesOf(keyspaces: readonly KeyspaceSummary[], all: readonly IndexView[]): IndexView[] {
  const isDown = new Map(
    keyspaces.map(({ name, withoutLeader }) => [name, Boolean(withoutLeader)]),
  );
  return all
    .filter(({ keyspace }) => isDown.has(keyspace))
    .map((index) =>
      isDown.get(index.keyspace) ? { ...index, progress: null, isReady: false } : index,
    );
}

function currentGroup(group: GroupView, outage: Outage, gone: ReadonlySet<string>): GroupView {
  const { name, leader, state } = group;
  const isLost = leader !== null && state !== "removing" && (outage.has(name) || gone.has(leader));
  return isLost ? { ...group, leader: null, state: "no leader" } : group;
}

function nodeOf(node: NodeView, isGone: boolean): NodeSummary {
  const { name, host = null, zone, address, onProbation, voters, leads } = node;
  const state = isGone && node.state !== "purged" ? "unreachable" : node.state;
  const health = state === "active" && onProbation ? "probation" : state;
  return { name, host, zone, address, health, voters, leads: leads ?? 0 };
}

function keyspacesOf(
  local: LocalKeyspaces,
  groups: readonly GroupView[],
  reports: Overview["reports"],
  outage: Outage,
): Pick<NodeState, "keyspaceCount" | "keyspaces"> {
  const placed = new Map(groups.map((group) => [group.name, group]));
  const known = [...(local.directory?.keyspaces.values() ?? [])].sort(byName);
  const workflows = local.directory?.workflows ?? new Map();
  const listed = known.slice(0, DASHBOARD_KEYSPACES_MAX);
  const counts = listed.map(({ shards }) => shards.length);
  const shardsMax = fairQuota(counts, DASHBOARD_SHARDS_MAX, DASHBOARD_SHARDS_TOTAL_MAX);
  const stored = storedBytesOf(listed, reports);
  for (const name of outage) stored.delete(name);
  return {
    keyspaceCount: known.length,
    keyspaces: listed.map((keyspace) => ({
      ...keyspaceOf(keyspace, workflows, { placed, stored, outage }, shardsMax),
      kind: builtInKindOf(keyspace, local),
    })),
  };
}

/** What the members report about shards, by name. */
interface PolledShards {
  readonly placed: ReadonlyMap<string, GroupView>;
  readonly stored: ReadonlyMap<string, StoredBytes>;
  readonly outage: Outage;
}

function keyspaceOf(
  { name, policy, settings, shards }: KeyspaceEntry,
  workflows: DirectoryState["workflows"],
  { placed, stored, outage }: PolledShards,
  shardsMax: number,
): Omit<KeyspaceSummary, "kind"> {
  const doing = (lock: number | null) => {
    const workflow = lock === null ? undefined : workflows.get(lock);
    return workflow === undefined ? null : `${workflowKind(workflow)}: ${workflow.step}`;
  };
  const filled = (shard: string, statistics: ShardCounts | null) => {
    if (!isAutomatic(policy)) return { filled: statistics ? loadRatio(policy, statistics) : null };
    const found = stored.get(shard);
    return { filled: found ? found.bytes / found.bytesMax : null, stored: found };
  };
  return {
    name,
    policy: isAutomatic(policy) ? "automatic" : policy,
    decisions: settings.decisions ?? [],
    count: shards.length,
    keys: total(shards.map((shard) => statisticsOf(shard, outage)?.keys ?? null)),
    bytes: total(shards.map((shard) => stored.get(shard.name)?.bytes ?? null)) ?? undefined,
    withoutLeader: shards.filter((shard) => outage.has(shard.name)).length,
    shards: shards.slice(0, shardsMax).map((shard) => {
      const statistics = statisticsOf(shard, outage);
      return {
        name: shard.name,
        start: shard.start,
        end: shard.end,
        doing: doing(shard.lock),
        keys: statistics?.keys ?? null,
        size: statistics?.size ?? null,
        load: statistics?.load ?? null,
        bytes: stored.get(shard.name)?.bytes,
        ...filled(shard.name, statistics),
        leader: placed.get(shard.name)?.leader ?? null,
        sharedGroup: placed.get(shard.name)?.sharedGroup,
      };
    }),
  };
}

function sampledOf(directory: DirectoryState | undefined, outage: Outage): KeyspaceSample[] {
  const known = [...(directory?.keyspaces.values() ?? [])];
  // This runs without viewers too, and sorting loads megabytes of collation data.
  if (known.length > DASHBOARD_KEYSPACES_MAX) known.sort(byName);
  return known.slice(0, DASHBOARD_KEYSPACES_MAX).map(({ name, shards }) => ({
    name,
    shards: shards.map((shard) => {
      const statistics = statisticsOf(shard, outage);
      return { start: shard.start, load: statistics?.load ?? null, keys: statistics?.keys ?? null };
    }),
  }));
}
