/** Collects the dashboard's data from local state and peer reports. */

import type { DashboardNode, DashboardSource } from "../../admin/dashboard/dashboard.ts";
import type { EventReport } from "../../admin/dashboard/event-log.ts";
import { type KeyspaceSample, total } from "../../admin/dashboard/history.ts";
import { fairQuota } from "../../admin/dashboard/quota.ts";
import type { Counters, HistogramCounts } from "../../admin/dashboard/rates.ts";
import type {
  GroupSummary,
  KeyspaceSummary,
  NodeState,
  NodeSummary,
} from "../../admin/dashboard/types.ts";
import { type DeploymentFindings, deploymentFindings } from "../../admin/diagnostics/deployment.ts";
import { lockProblems, sumTransactions } from "../../admin/diagnostics/transactions.ts";
import { type Membership, type Memberships, membershipsOf } from "../../admin/members.ts";
import type { QueueMonitor } from "../../admin/queues/monitor.ts";
import { schedulesView } from "../../admin/schedules-view.ts";
import type { SchedulesView, TransactionsView } from "../../admin/types.ts";
import { DASHBOARD_KEYSPACES_MAX } from "../../base/limits.ts";
import { COMMAND_BUCKETS, type Histogram, QUERY_BUCKETS } from "../../base/metrics/histogram.ts";
import { residentBytes } from "../../base/metrics/process-memory.ts";
import { loadRatio } from "../../base/policy.ts";
import { VERSION } from "../../base/version.ts";
import {
  DIRECTORY_NAME,
  type DirectoryState,
  type KeyspaceEntry,
} from "../../cluster/directory/state.ts";
import { peerPortWarnings } from "../../cluster/membership/peer-security.ts";
import { type FleetGroup, isPartOf } from "../../cluster/placement/group.ts";
import { FLEET_NAME, type FleetNode } from "../../cluster/placement/state.ts";
import { majority } from "../../cluster/placement/targets.ts";
import type { RaftKVEventEmitter, RaftKVEvents } from "../../config/logging/events.ts";
import { redactedMessage } from "../../config/logging/redaction.ts";
import type { Core } from "../core/core.ts";
import type { LocalKeyspaces } from "../keyspaces/local-keyspaces.ts";
import { type Readiness, readinessOf } from "../readiness.ts";
import { builtInKindOf } from "./queue-source.ts";
import { NodeScheduleReads } from "./schedule-reads.ts";

/** Groups that the dashboard lists. */
const DASHBOARD_GROUPS_MAX = 500;
/** Shards of a keyspace that the dashboard lists. */
const DASHBOARD_SHARDS_MAX = 500;
/** Shards that the dashboard lists for all keyspaces together. */
const DASHBOARD_SHARDS_TOTAL_MAX = 4_000;

/** A view waits this long for the queues' status, and otherwise shows the previous one. */
const QUEUE_WAIT_MS = 200;
/** Each queue lengthens the interval between reads by this, which bounds their total rate. */
const QUEUE_INTERVAL_MS = 100;

/** The active node. */
export interface ActiveNode {
  readonly core: Core;
  readonly keyspaces: LocalKeyspaces;
}

/** Created on first use, because loading the collation data costs time and megabytes of memory. */
let collator: Intl.Collator | undefined;

/** Natural sort order: "kv_2" precedes "kv_10". */
function compareNaturally(a: string, b: string): number {
  collator ??= new Intl.Collator("en", { numeric: true });
  return collator.compare(a, b);
}

type EventFormatter<Name extends keyof RaftKVEvents> = (
  ...given: RaftKVEvents[Name]
) => Pick<EventReport, "text" | "about">;

/** A data source that follows the currently active node across restarts. */
export function dashboardSource(
  active: () => ActiveNode | undefined,
  events: RaftKVEventEmitter,
  queues: QueueMonitor,
): DashboardSource {
  let shown: NodeDashboardView | undefined;
  return {
    node() {
      const now = active();
      if (shown?.active !== now) shown = now && new NodeDashboardView(now, queues);
      return shown;
    },
    follow: (onEvent) => follow(events, onEvent),
  };
}

class NodeDashboardView implements DashboardNode {
  readonly active: ActiveNode;
  /** Last reported leaders of the groups that have no local replica. */
  private remoteLeaders: ReadonlyMap<number, number> = new Map();
  private deployment: DeploymentFindings = { problems: [], warnings: [] };
  private transactions: TransactionsView | undefined;
  private schedules: { readonly schedules?: SchedulesView } = {};
  private readonly queues: QueueMonitor;

  constructor(active: ActiveNode, queues: QueueMonitor) {
    this.active = active;
    this.queues = queues;
  }

  async state(): Promise<NodeState> {
    const { core } = this.active;
    const { reports, fleet } = core;
    // Read these first: the engine may close while waiting for peers.
    const readiness = readinessOf(core);
    const storage = {
      memory: residentBytes(),
      disk: core.engine.statistics().journalDiskBytes,
      hits: this.active.keyspaces.cacheHits(),
    };
    const groups = fleet.groups.values();
    const [memberships, readings] = await Promise.all([
      membershipsOf(reports, groups, reachedNodes(core)),
      this.queues.read(QUEUE_WAIT_MS, QUEUE_INTERVAL_MS * this.queues.source.names().length),
    ]);
    const queues = readings.map(({ keyspace, status, error }) => ({ keyspace, status, error }));
    const state = stateOf(this.active, groups, memberships, this.remoteLeaders);
    const { transactions } = this;
    const problems = [
      ...this.deployment.problems,
      ...lockProblems(transactions?.oldestLockMs ?? 0),
    ];
    const warnings = [...peerPortWarnings(core.settings), ...this.deployment.warnings];
    return {
      ...readiness,
      ...state,
      transactions,
      problems,
      warnings,
      storage,
      queues,
      ...this.schedules,
    };
  }

  sampled(): KeyspaceSample[] {
    return sampledOf(this.active.keyspaces.directory);
  }

  counters(): Counters {
    return countersOf(this.active);
  }

  refresh(): void {
    this.pollLeaders();
    const { core, keyspaces } = this.active;
    core.reports.deployments(reachedNodes(core)).then(
      (reports) => {
        this.deployment = deploymentFindings(reports, (node) => core.nameOf(node));
      },
      () => undefined,
    );
    core.reports.transactions(reachedNodes(core)).then(
      (reports) => {
        this.transactions = sumTransactions([...reports.values()]);
      },
      () => undefined,
    );
    schedulesView(new NodeScheduleReads(core, keyspaces)).then(
      (schedules) => {
        const isThere = schedules.total > 0 || schedules.unreadable.length > 0;
        this.schedules = isThere ? { schedules } : {};
      },
      () => undefined,
    );
  }

  private pollLeaders(): void {
    const { core } = this.active;
    const { fleet, host, reports, nodeId } = core;
    if (fleet.groups.values().every(({ id }) => host.replica(id) !== undefined)) return;
    const others = reachedNodes(core).filter((id) => id !== nodeId);
    reports.leaders(others).then(
      (leaders) => {
        this.remoteLeaders = leaders;
      },
      // The next poll retries, and this node may be closing.
      () => undefined,
    );
  }
}

function follow(events: RaftKVEventEmitter, onEvent: (event: EventReport) => void): () => void {
  const undo: (() => void)[] = [];
  const subscribe = <Name extends keyof RaftKVEvents>(kind: Name, format: EventFormatter<Name>) => {
    const listener = (...given: unknown[]) =>
      onEvent({ at: Date.now(), kind, ...format(...(given as RaftKVEvents[Name])) });
    events.on(kind as "warning", listener);
    undo.push(() => events.off(kind as "warning", listener));
  };
  const waiting = (pause: number) => `keys were unavailable for ${Math.round(pause)} ms`;
  subscribe("split", ({ from, to, pause }) => ({
    text: `${from} gave half of its range to ${to}; ${waiting(pause)}`,
    about: `split ${to}`,
  }));
  subscribe("merge", ({ from, to, pause }) => ({
    text: `${from} was merged into ${to}; ${waiting(pause)}`,
    about: `merge ${from}`,
  }));
  subscribe("leaderChange", ({ group, node }) => ({
    text: node === null ? `${group} has no leader` : `${group} is led by ${shortName(node)}`,
    about: `leader of ${group}`,
  }));
  const plain = (text: string) => ({ text, about: text });
  subscribe("nodeUnreachable", ({ node }) => plain(`${shortName(node)} is unreachable`));
  subscribe("nodePurged", ({ node }) =>
    plain(`${shortName(node)} was declared lost and is being replaced`),
  );
  subscribe("replicaDivergence", ({ group, node }) =>
    plain(`the replica of ${group} on ${shortName(node)} differs`),
  );
  subscribe("warning", (warning) => {
    const text = redactedMessage(warning);
    return plain(text.startsWith(warning.code) ? text : `${warning.code}: ${text}`);
  });
  return () => {
    for (const each of undo) each();
  };
}

/** A node's name without the common prefix, as the page displays it. */
function shortName(node: string): string {
  return node.replace(/^node-/, "");
}

function reachedNodes({ fleet, controller: duties }: Core): number[] {
  const gone = duties.unreachableNodes();
  return [...fleet.nodes.keys()].filter((id) => !gone.has(id));
}

function stateOf(
  { core, keyspaces }: ActiveNode,
  all: readonly FleetGroup[],
  memberships: Memberships,
  remoteLeaders: ReadonlyMap<number, number>,
): Omit<NodeState, keyof Readiness> {
  const reached = new Set(reachedNodes(core));
  const groups = all.map((group) =>
    groupOf(core, group, memberships.get(group.id), remoteLeaders, reached),
  );
  const shown = [...groups].sort((a, b) => rank(a) - rank(b) || compareNaturally(a.name, b.name));
  const leaders = new Map(groups.map(({ name, leader }) => [name, leader]));
  const known = [...(keyspaces.directory?.keyspaces.values() ?? [])].sort(byName);
  const workflows = keyspaces.directory?.workflows ?? new Map();
  const listed = known.slice(0, DASHBOARD_KEYSPACES_MAX);
  const counts = listed.map(({ shards }) => shards.length);
  const shardsMax = fairQuota(counts, DASHBOARD_SHARDS_MAX, DASHBOARD_SHARDS_TOTAL_MAX);
  return {
    node: core.nameOf(core.memberId),
    cluster: core.settings.clusterName,
    version: VERSION,
    nodes: nodesOf(core, groups, memberships),
    groupCount: groups.length,
    groups: shown.slice(0, DASHBOARD_GROUPS_MAX),
    keyspaceCount: known.length,
    keyspaces: listed.map((keyspace) => ({
      ...keyspaceOf(keyspace, workflows, leaders, shardsMax),
      kind: builtInKindOf(keyspace, keyspaces),
    })),
    loadInterval: core.settings.statsCollectionInterval,
  };
}

/** Unhealthy groups come first, then system groups. */
function rank({ state, name }: GroupSummary): number {
  if (state === "no leader") return 0;
  if (state !== "ok") return 1;
  return name === FLEET_NAME || name === DIRECTORY_NAME ? 2 : 3;
}

function nodesOf(
  core: Core,
  groups: readonly GroupSummary[],
  memberships: Memberships,
): NodeSummary[] {
  const gone = core.controller.unreachableNodes();
  const voters = countOccurrences(
    [...memberships.values()].flatMap((membership) => membership.voters),
  );
  const leads = countOccurrences(groups.map(({ leader }) => leader));
  const nodes = [...core.fleet.nodes.values()].map((node): NodeSummary => {
    const { id, name, zone, address } = node;
    return {
      name,
      zone,
      address,
      health: healthOf(node, gone.has(id)),
      voters: voters.get(id) ?? 0,
      leads: leads.get(name) ?? 0,
    };
  });
  return nodes.sort((a, b) => compareNaturally(a.zone, b.zone) || byName(a, b));
}

function countOccurrences<T>(items: readonly T[]): Map<T, number> {
  const counts = new Map<T, number>();
  for (const item of items) counts.set(item, (counts.get(item) ?? 0) + 1);
  return counts;
}

function healthOf(node: FleetNode, isGone: boolean): NodeSummary["health"] {
  if (node.purged) return "purged";
  if (isGone || node.unreachableSince !== null) return "unreachable";
  if (node.state === "leaving") return "leaving";
  if (node.drained) return "drained";
  return node.onProbation ? "probation" : "active";
}

function groupOf(
  core: Core,
  group: FleetGroup,
  membership: Membership | undefined,
  remoteLeaders: ReadonlyMap<number, number>,
  reached: ReadonlySet<number>,
): GroupSummary {
  const { id, name } = group;
  const replica = core.host.replica(id);
  const leader = (replica === undefined ? remoteLeaders.get(id) : replica.leader) ?? 0;
  const isHere = isPartOf(group, core.nodeId);
  const voters = membership?.voters ?? group.members;
  const lacksMajority = voters.filter((node) => reached.has(node)).length < majority(voters.length);
  const names = (nodes: readonly number[] = []) => nodes.map((node) => core.nameOf(node));
  return {
    name,
    leader: leader === 0 ? null : core.nameOf(leader),
    members: names(membership?.voters),
    joining: names(membership?.joining),
    leaving: names(membership?.leaving),
    state: groupState(group, leader === 0 && (isHere || lacksMajority)),
  };
}

function groupState(group: FleetGroup, isLeaderless: boolean): GroupSummary["state"] {
  if (group.state === "removing") return "removing";
  if (!group.created) return "new";
  if (isLeaderless) return "no leader";
  return group.confirmed === group.version ? "ok" : "moving";
}

function keyspaceOf(
  { name, policy, shards }: KeyspaceEntry,
  workflows: DirectoryState["workflows"],
  leaders: ReadonlyMap<string, string | null>,
  shardsMax: number,
): KeyspaceSummary {
  const doing = (lock: number | null) => {
    const workflow = lock === null ? undefined : workflows.get(lock);
    return workflow === undefined ? null : `${workflow.kind}: ${workflow.step}`;
  };
  return {
    name,
    count: shards.length,
    keys: total(shards.map(({ statistics }) => statistics?.keys ?? null)),
    shards: shards.slice(0, shardsMax).map(({ statistics, lock, ...shard }) => ({
      name: shard.name,
      start: shard.start,
      end: shard.end,
      doing: doing(lock),
      keys: statistics?.keys ?? null,
      size: statistics?.size ?? null,
      load: statistics?.load ?? null,
      filled: statistics === null ? 0 : loadRatio(policy, statistics),
      leader: leaders.get(shard.name) ?? null,
    })),
  };
}

function sampledOf(directory: DirectoryState | undefined): KeyspaceSample[] {
  const known = [...(directory?.keyspaces.values() ?? [])].sort(byName);
  return known.slice(0, DASHBOARD_KEYSPACES_MAX).map(({ name, shards }) => ({
    name,
    shards: shards.map(({ start, statistics }) => ({
      start,
      load: statistics?.load ?? null,
      keys: statistics?.keys ?? null,
    })),
  }));
}

function countersOf({ core, keyspaces }: ActiveNode): Counters {
  const { client } = core;
  const asked = keyspaces.queryMetrics();
  const commands = [...client.metrics.durations.values()].flatMap(({ ok, error }) => [ok, error]);
  return {
    at: Date.now(),
    commands: client.sent,
    queries: asked.reduce((sum, { count }) => sum + count, 0),
    inFlight: client.inFlight,
    command: mergeHistograms(COMMAND_BUCKETS, commands),
    query: mergeHistograms(
      QUERY_BUCKETS,
      asked.map(({ durations }) => durations),
    ),
  };
}

function mergeHistograms(
  buckets: readonly number[],
  histograms: readonly Histogram[],
): HistogramCounts {
  const counts = Array.from({ length: buckets.length + 1 }, () => 0);
  for (const one of histograms) {
    for (const [at, count] of one.counts.entries()) counts[at] = (counts[at] ?? 0) + count;
  }
  return { buckets, counts };
}

function byName(a: { readonly name: string }, b: { readonly name: string }): number {
  return compareNaturally(a.name, b.name);
}
