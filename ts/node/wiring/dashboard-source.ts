/** Projects the cluster's status, the directory and the node's counters for the dashboard. */

import type { DashboardNode, DashboardSource } from "../../admin/dashboard/dashboard.ts";
import type { EventReport } from "../../admin/dashboard/event-log.ts";
import { type KeyspaceSample, total } from "../../admin/dashboard/history.ts";
import { fairQuota } from "../../admin/dashboard/quota.ts";
import { type ClusterCounters, type Counters, JobRates } from "../../admin/dashboard/rates.ts";
import type { KeyspaceSummary, NodeState, NodeSummary } from "../../admin/dashboard/types.ts";
import { shortName } from "../../admin/format.ts";
import { byName, type Overview, overviewPoller, storedBytesOf } from "../../admin/overview.ts";
import type { QueuePorts } from "../../admin/ports.ts";
import type { QueueMonitor } from "../../admin/queues/monitor.ts";
import type { GroupView, NodeView, StoredBytes } from "../../admin/types.ts";
import { within } from "../../base/flow/deadline.ts";
import { DASHBOARD_KEYSPACES_MAX } from "../../base/limits.ts";
import { residentBytes } from "../../base/metrics/process-memory.ts";
import { isAutomatic, loadRatio, type ShardCounts } from "../../base/policy.ts";
import type { DirectoryState, KeyspaceEntry } from "../../cluster/directory/state.ts";
import type { RaftKVEventEmitter, RaftKVEvents } from "../../config/logging/events.ts";
import { redactedMessage } from "../../config/logging/redaction.ts";
import type { Core } from "../core/core.ts";
import type { LocalKeyspaces } from "../keyspaces/local-keyspaces.ts";
import { readinessOf } from "../readiness.ts";
import { builtInKindOf } from "./queue-source.ts";

/** Groups that the dashboard lists. */
const DASHBOARD_GROUPS_MAX = 500;
/** Shards of a keyspace that the dashboard lists. */
const DASHBOARD_SHARDS_MAX = 500;
/** Shards that the dashboard lists for all keyspaces together. */
const DASHBOARD_SHARDS_TOTAL_MAX = 4_000;

/** A view waits this long for the status and the queues, and otherwise shows the previous ones. */
const VIEW_WAIT_MS = 200;
/** The peers' counters are used for this long after the poll that fetched them. */
const COUNTERS_AGE_MS_MAX = 5_000;
/** Each queue lengthens the interval between reads by this, which bounds their total rate. */
const QUEUE_INTERVAL_MS = 100;

/** The active node. */
export interface ActiveNode {
  readonly core: Core;
  readonly keyspaces: LocalKeyspaces;
}

type EventFormatter<Name extends keyof RaftKVEvents> = (
  ...given: RaftKVEvents[Name]
) => Pick<EventReport, "text" | "about" | "isPassing">;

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
    follow: (onEvent) => follow(events, onEvent),
  };
}

class NodeDashboardView implements DashboardNode {
  readonly active: ActiveNode;
  private readonly queues: QueueMonitor;
  private readonly poll: () => Promise<Overview>;
  private polling: Promise<Overview> | undefined;
  private latest: Overview | undefined;
  private latestAt = Number.NEGATIVE_INFINITY;
  private readonly jobRates = new JobRates();

  constructor(active: ActiveNode, ports: QueuePorts) {
    this.active = active;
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
    const [{ status, nodes, groups, reports }, readings] = await Promise.all([
      this.overview(),
      this.queues.read(VIEW_WAIT_MS, QUEUE_INTERVAL_MS * this.queues.source.names().length),
    ]);
    const { node, version, healthy, problems, warnings, transactions, schedules } = status;
    return {
      ...{ node, version, healthy, problems, warnings, transactions, storage },
      ...readiness,
      cluster: status.clusterName,
      nodes: nodes.map(nodeOf),
      groupCount: groups.length,
      groups: [...groups].sort((a, b) => rank(a) - rank(b)).slice(0, DASHBOARD_GROUPS_MAX),
      ...keyspacesOf(keyspaces, groups, reports),
      decisions: status.decisions ?? [],
      busyShards: status.busyShards ?? [],
      loadInterval: core.settings.statsCollectionInterval,
      queues: this.jobRates.summarize(readings),
      clients: status.clients,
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
    if (this.latest === undefined) return this.polling;
    // The next view polls again, and this node may be closing.
    await within(this.polling, VIEW_WAIT_MS, undefined).catch(() => undefined);
    return this.latest;
  }

  sampled(): KeyspaceSample[] {
    return sampledOf(this.active.keyspaces.directory);
  }

  counters(): ClusterCounters {
    const { core } = this.active;
    const polled =
      performance.now() - this.latestAt < COUNTERS_AGE_MS_MAX ? this.latest : undefined;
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
    isPassing: node === null,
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

/** Unhealthy groups come first. */
function rank({ state }: GroupView): number {
  if (state === "no leader") return 0;
  return state === "ok" ? 2 : 1;
}

function nodeOf(node: NodeView): NodeSummary {
  const { name, host = null, zone, address, state, onProbation, voters, leads } = node;
  const health = state === "active" && onProbation ? "probation" : state;
  return { name, host, zone, address, health, voters, leads: leads ?? 0 };
}

function keyspacesOf(
  local: LocalKeyspaces,
  groups: readonly GroupView[],
  reports: Overview["reports"],
): Pick<NodeState, "keyspaceCount" | "keyspaces"> {
  const leaders = new Map(groups.map(({ name, leader }) => [name, leader]));
  const known = [...(local.directory?.keyspaces.values() ?? [])].sort(byName);
  const workflows = local.directory?.workflows ?? new Map();
  const listed = known.slice(0, DASHBOARD_KEYSPACES_MAX);
  const counts = listed.map(({ shards }) => shards.length);
  const shardsMax = fairQuota(counts, DASHBOARD_SHARDS_MAX, DASHBOARD_SHARDS_TOTAL_MAX);
  const automatic = listed.filter(({ policy }) => isAutomatic(policy));
  const stored = storedBytesOf(automatic, reports);
  return {
    keyspaceCount: known.length,
    keyspaces: listed.map((keyspace) => ({
      ...keyspaceOf(keyspace, workflows, leaders, stored, shardsMax),
      kind: builtInKindOf(keyspace, local),
    })),
  };
}

function keyspaceOf(
  { name, policy, settings, shards }: KeyspaceEntry,
  workflows: DirectoryState["workflows"],
  leaders: ReadonlyMap<string, string | null>,
  stored: ReadonlyMap<string, StoredBytes>,
  shardsMax: number,
): Omit<KeyspaceSummary, "kind"> {
  const doing = (lock: number | null) => {
    const workflow = lock === null ? undefined : workflows.get(lock);
    return workflow === undefined ? null : `${workflow.kind}: ${workflow.step}`;
  };
  const filled = (shard: string, statistics: ShardCounts | null) => {
    if (!isAutomatic(policy)) return { filled: statistics ? loadRatio(policy, statistics) : 0 };
    const found = stored.get(shard);
    return { filled: found ? found.bytes / found.bytesMax : 0, stored: found };
  };
  return {
    name,
    policy: isAutomatic(policy) ? "automatic" : policy,
    decisions: settings.decisions ?? [],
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
      ...filled(shard.name, statistics),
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
