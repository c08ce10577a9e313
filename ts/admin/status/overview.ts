/** Builds cluster views from the local fleet and directory state and from node reports. */

import { TOP_SHARDS_MAX } from "../../base/limits.ts";
import { isAutomatic, loadRatio, withoutKind } from "../../base/policy.ts";
import { VERSION } from "../../base/version.ts";
import { indexesOf, isConfirmed } from "../../cluster/directory/indexes.ts";
import {
  type DirectoryShard,
  type DirectoryState,
  HASH_SPACE,
  type KeyspaceEntry,
} from "../../cluster/directory/state.ts";
import { isMove, isTransfer, type Workflow } from "../../cluster/directory/workflow.ts";
import { type FleetGroup, raftGroupOf } from "../../cluster/placement/group.ts";
import type { PointFailure } from "../../cluster/placement/restore-points.ts";
import { isOnProbation } from "../../cluster/placement/safety.ts";
import { FLEET_GROUP, type FleetNode, groupById } from "../../cluster/placement/state.ts";
import { majority } from "../../cluster/placement/targets.ts";
import { shardBytesMax } from "../../cluster/planner/split-thresholds.ts";
import { groupText } from "../format.ts";
import { currentRecords } from "../lookup.ts";
import { dependentGroups } from "../operations/maintenance.ts";
import { upgradeView, withUnfinishedRestore } from "../operations/upgrade.ts";
import type { AdminPorts } from "../ports.ts";
import {
  type DeploymentFindings,
  type DeploymentReport,
  deploymentFindings,
} from "../reports/deployment.ts";
import { type Memberships, membershipsOf } from "../reports/members.ts";
import type { ReportsByNode } from "../reports/reports.ts";
import { sumTransactions } from "../reports/transactions.ts";
import {
  countRaftGroups,
  type RaftGroupView,
  raftGroupName,
  raftGroupViews,
  sharedGroupName,
} from "../sharing.ts";
import type {
  DecisionView,
  GroupView,
  HotShard,
  IndexView,
  KeyspaceView,
  NodeState,
  NodeView,
  SchedulesView,
  ShardInformation,
  SnapshotView,
  StatusView,
  StoredBytes,
  TopView,
  TransferView,
} from "../types.ts";
import { damageProblems } from "./damage.ts";
import { disklessWarnings } from "./diskless.ts";
import { missingCodeProblems } from "./missing-code.ts";
import { rangeProblems } from "./range-mismatch.ts";
import { restorePointFindings } from "./restore-points.ts";
import { describeHolds, groupHolds, isRestoring, keyspaceHolds } from "./restores.ts";
import { schedulesView } from "./schedules.ts";
import { mergeClients, sumCalls } from "./traffic.ts";
import { zoneWarnings } from "./zones.ts";

/** The data collected from all nodes for one view. */
interface Survey {
  readonly fleetGroups: readonly FleetGroup[];
  readonly reports: ReportsByNode;
  readonly memberships: Memberships;
}

/** The findings that are costly to collect and change slowly. */
interface Inspection {
  readonly schedules: SchedulesView;
  readonly deployment: DeploymentFindings;
  readonly deployments: ReadonlyMap<number, DeploymentReport | undefined>;
  readonly mismatches: readonly string[];
}

/** The status, with the nodes and groups that it summarises. */
export interface Overview {
  readonly status: StatusView;
  readonly nodes: readonly NodeView[];
  readonly groups: readonly GroupView[];
  readonly reports: ReportsByNode;
}

/** Decisions of the automatic policy that the status lists. */
const DECISIONS_SHOWN_MAX = 10;

/** The status waits this long for the lag of consumers, which needs leaders. */
const STREAMS_WAIT_MS = 1_000;

/** How long a poll reuses the previous `Inspection`. */
const INSPECTION_INTERVAL_MS = 5_000;

/** Summarises the cluster's health. */
export async function status(ports: AdminPorts): Promise<StatusView> {
  const found = survey(ports);
  const [surveyed, inspection, streams = []] = await Promise.all([
    found,
    inspect(ports, found),
    ports.streams?.read(STREAMS_WAIT_MS),
  ]);
  return {
    ...overviewOf(ports, surveyed, inspection).status,
    ...(streams.length > 0 && { streams }),
  };
}

/**
 * Returns a function that collects the status cheaply enough to be called every second. While
 * most of a group's voters report, it takes the leader's word, so that idle groups stay idle.
 */
export function overviewPoller(ports: AdminPorts): () => Promise<Overview> {
  let last: { readonly inspection: Promise<Inspection>; readonly at: number } | undefined;
  return async () => {
    const [found, at] = [survey(ports, true), performance.now()];
    if (last === undefined || at - last.at >= INSPECTION_INTERVAL_MS) {
      last = { inspection: inspect(ports, found), at };
    }
    return overviewOf(ports, ...(await Promise.all([found, last.inspection])));
  };
}

async function inspect(ports: AdminPorts, found: Promise<Survey>): Promise<Inspection> {
  const [schedules, deployments, mismatches] = await Promise.all([
    schedulesView(ports.schedules),
    ports.reports.deployments(reachableNodes(ports)),
    found.then(({ reports }) => rangeProblems(ports, leadersOf(reports))),
  ]);
  const deployment = deploymentFindings(deployments, (node) => ports.nameOf(node));
  return { schedules, deployment, deployments, mismatches };
}

/** Why no restore point can be written, if a majority of the fleet's voters is unreachable. */
function fleetOutage(ports: AdminPorts, nodes: readonly NodeView[]): PointFailure | undefined {
  const voters = (ports.fleet().groups.byId(FLEET_GROUP)?.members ?? []).map((id) =>
    ports.nameOf(id),
  );
  const gone = nodes.filter((it) => it.unreachableSince !== null && voters.includes(it.name));
  if (gone.length === 0 || voters.length - gone.length >= majority(voters.length)) return undefined;
  return {
    at: Math.max(...gone.map(({ unreachableSince }) => Date.parse(unreachableSince as string))),
    node: ports.nameOf(ports.node),
    code: "NO_LEADER",
    message: "no point can be written until a majority of the cluster is reachable",
  };
}

function restorePointsOf(
  ports: AdminPorts,
  { deployments }: Inspection,
  nodes: readonly NodeView[],
  isRestoring: boolean,
) {
  const fleet = ports.fleet();
  const reports = [...deployments]
    .sort(([a], [b]) => a - b)
    .flatMap(([node, it]) => (it?.backup ? [[ports.nameOf(node), it.backup] as const] : []));
  return restorePointFindings({
    fleet,
    reports: new Map(reports),
    isComplete: [...fleet.nodes.keys()].every((node) => deployments.get(node) !== undefined),
    isRestoring,
    outage: fleetOutage(ports, nodes),
    now: Date.now(),
  });
}

function overviewOf(ports: AdminPorts, found: Survey, inspection: Inspection): Overview {
  const { schedules, deployment, mismatches } = inspection;
  const fleet = ports.fleet();
  const nodes = nodeViews(ports, found);
  const allGroups = groupViews(ports, found);
  const groups = allGroups.filter(({ state }) => state !== "removing");
  const raftGroups = raftGroupViews(groups);
  const keyspaces = ports.hasDirectory ? keyspaceViews(ports.directory()) : [];
  const holds = [
    ...keyspaceHolds(ports.hasDirectory ? ports.directory() : undefined),
    ...groupHolds(fleet, found.reports),
  ];
  const points = restorePointsOf(ports, inspection, nodes, isRestoring(holds));
  const problems = [
    ...storageProblems(ports),
    ...deployment.problems,
    ...mismatches,
    ...damageProblems(ports, found.reports),
    ...availabilityProblems(nodes, raftGroups),
    ...[...fleet.nodes.values()]
      .filter(({ id }) => ports.isCut(id))
      .map(({ name }) => `node ${name} is partitioned from some nodes but reachable from others`),
    ...describeHolds(holds),
    ...missingCodeProblems(ports.fleet(), ports.hasDirectory ? ports.directory() : undefined),
    ...reportedProblems(ports, found.reports),
    ...points.problems,
  ];
  const transactions = sumTransactions([...found.reports.values()].map((it) => it?.transactions));
  const sum = (of: "shards" | "keys" | "load") =>
    keyspaces.reduce((total, keyspace) => total + keyspace[of], 0);
  const status: StatusView = {
    clusterName: ports.clusterName,
    clusterId: fleet.clusterId,
    node: ports.nameOf(ports.node),
    version: VERSION,
    healthy: problems.length === 0,
    problems,
    warnings: [
      ...ports.warnings,
      ...zoneWarnings(ports.fleet()),
      ...disklessWarnings(ports.fleet()),
      ...deployment.warnings,
      ...ports.leaderOffload.warnings(),
      ...points.warnings,
    ],
    nodes: { total: nodes.length, reachable: nodes.filter(({ leads }) => leads !== null).length },
    groups: groupCounts(groups),
    sharedGroups: raftGroups.flatMap(({ name, leader, shards }) =>
      shards ? { name, leader, shards } : [],
    ),
    keyspaces: keyspaces.length,
    shards: sum("shards"),
    keys: sum("keys"),
    load: sum("load"),
    storage: storageOf(nodes),
    ...(ports.hasDirectory && fullestShardOf(ports.directory(), found.reports)),
    transfers: ports.hasDirectory ? transferViews(ports.directory(), found.reports) : [],
    snapshots: snapshotViews(ports, found.reports),
    decisions: ports.hasDirectory ? decisionViews(ports.directory()) : [],
    busyShards: [...found.reports.values()].flatMap((report) => report?.busyShards ?? []),
    schedules,
    hookCallsWaiting: hookCallsIn(found.reports),
    ...(transactions && { transactions }),
    indexing: ports.hasDirectory ? indexProgress(ports.directory(), found.reports) : {},
    indexes: ports.hasDirectory ? declaredIndexViews(ports.directory(), found.reports) : [],
    calls: sumCalls(found.reports),
    clients: mergeClients(found.reports),
    ...(points.view && { restorePoints: points.view }),
    upgrade: withUnfinishedRestore(upgradeView(fleet), holds),
  };
  return { status, nodes, groups: allGroups, reports: found.reports };
}

function groupCounts(groups: readonly GroupView[]): StatusView["groups"] {
  const those = (wanted: GroupView["state"]) =>
    countRaftGroups(groups.filter(({ state }) => state === wanted));
  return {
    total: countRaftGroups(groups),
    withoutLeader: those("no leader"),
    moving: those("moving"),
  };
}

function storageOf(nodes: readonly NodeView[]): NonNullable<StatusView["storage"]> {
  const sum = (of: "memoryBytes" | "diskBytes") =>
    nodes.reduce((total, node) => total + (node[of] ?? 0), 0);
  const hits = nodes.flatMap(({ cacheHits }) => cacheHits ?? []);
  const cacheHits = hits.length === 0 ? null : Math.min(...hits);
  return { memoryBytes: sum("memoryBytes"), diskBytes: sum("diskBytes"), cacheHits };
}

function hookCallsIn(reports: ReportsByNode): Record<string, number> {
  const waiting = new Map<string, number>();
  for (const report of reports.values()) {
    for (const [name, calls] of report?.hookCallsWaiting ?? []) {
      if (calls > 0) waiting.set(name, (waiting.get(name) ?? 0) + calls);
    }
  }
  return Object.fromEntries(waiting);
}

/** A shard without a leader counts as complete: it is reported as a problem already. */
function indexProgress(directory: DirectoryState, reports: ReportsByNode): Record<string, number> {
  const leaders = leadersOf(reports);
  const missingHashes = ({ group, start, end }: DirectoryShard) => {
    const report = reports.get(leaders.get(group) ?? 0);
    const below = report === undefined ? end : (report.indexedBelow.get(group) ?? 0);
    return Math.max(0, end - Math.max(start, below));
  };
  const incomplete = [...directory.keyspaces.values()].flatMap(({ name, settings, shards }) => {
    const missing = settings.ordered ? shards.reduce((sum, it) => sum + missingHashes(it), 0) : 0;
    return missing > 0 ? [[name, 1 - missing / HASH_SPACE] as const] : [];
  });
  return Object.fromEntries(incomplete);
}

function declaredIndexViews(directory: DirectoryState, reports: ReportsByNode): IndexView[] {
  const leaders = leadersOf(reports);
  const indexedHashes = ({ group, start, end }: DirectoryShard, index: number) => {
    const report = reports.get(leaders.get(group) ?? 0);
    if (report === undefined) return Number.NaN;
    const below = report.declaredBelow.get(group)?.get(index) ?? 0;
    return Math.max(0, Math.min(end, below) - start);
  };
  return [...directory.keyspaces.values()].flatMap((keyspace) =>
    indexesOf(keyspace).indexes.map((index) => {
      const { name, fields, unique, number } = index;
      const hashes = keyspace.shards.reduce((sum, it) => sum + indexedHashes(it, number), 0);
      const progress = Number.isNaN(hashes) ? null : hashes / HASH_SPACE;
      const isReady = progress === 1 && isConfirmed(keyspace, index);
      return { keyspace: keyspace.name, name, fields, unique, progress, isReady };
    }),
  );
}

/** All nodes, sorted by zone and name. */
export async function nodes(ports: AdminPorts): Promise<NodeView[]> {
  return nodeViews(ports, await survey(ports));
}

/** All groups, system groups first, then by name. */
export async function groups(ports: AdminPorts): Promise<GroupView[]> {
  return groupViews(ports, await survey(ports));
}

/** All keyspaces with their last reported statistics, sorted by name. */
export function keyspaceViews(directory: DirectoryState): KeyspaceView[] {
  const views = [...directory.keyspaces.values()].map(({ name, policy, settings, shards }) => {
    const sum = (of: "keys" | "size" | "load") =>
      shards.reduce((total, { statistics }) => total + (statistics?.[of] ?? 0), 0);
    const set = Object.entries(withoutKind(policy)).filter(([, value]) => value !== undefined);
    return {
      name,
      shards: shards.length,
      keys: sum("keys"),
      size: sum("size"),
      load: sum("load"),
      replicas: settings.replicas,
      durability: settings.durability ?? null,
      electionTimeout: settings.electionTimeout ?? null,
      ...(settings.ordered && { ordered: true as const }),
      policy: Object.fromEntries(set) as Record<string, number>,
    };
  });
  return views.sort(byName);
}

/** The busiest shards, by last reported load. */
export async function top(ports: AdminPorts, limit: number): Promise<TopView> {
  const reports = await ports.reports.reports(ports.fleet().nodes.keys());
  const [leaders, byteRatios] = [leadersOf(reports), byteRatiosOf(reports)];
  const shards: HotShard[] = [];
  for (const { name: keyspace, policy, shards: known } of ports.directory().keyspaces.values()) {
    for (const { name, group, statistics } of known) {
      const { keys, size, load } = statistics ?? { keys: 0, size: 0, load: 0 };
      const leader = leaders.get(group);
      const filled = isAutomatic(policy)
        ? (byteRatios.get(group) ?? 0)
        : loadRatio(policy, { keys, size, load });
      const by = leader === undefined ? null : ports.nameOf(leader);
      shards.push({ shard: name, keyspace, leader: by, keys, size, load, filled });
    }
  }
  shards.sort((a, b) => b.load - a.load || b.filled - a.filled || compare(a.shard, b.shard));
  const shown = Math.min(limit, TOP_SHARDS_MAX);
  return { intervalMs: ports.statsInterval, shards: shards.slice(0, shown) };
}

/** A keyspace's shards, with their stored bytes and shared groups if it has the automatic policy. */
export async function shardViews(
  ports: AdminPorts,
  keyspace: string,
): Promise<readonly ShardInformation[]> {
  const entry = ports.directory().keyspaces.get(keyspace);
  if (entry === undefined || !isAutomatic(entry.policy)) return ports.shards(keyspace);
  const [views, reports] = await Promise.all([
    ports.shards(keyspace),
    ports.reports.reports(reachableNodes(ports), true),
  ]);
  const stored = storedBytesOf([entry], reports);
  const ids = new Map(entry.shards.map(({ name, group }) => [name, group]));
  return views.map((view) => {
    const sharedGroup = sharedGroupName(ports.fleet(), ids.get(view.name) ?? 0);
    return { ...view, stored: stored.get(view.name), ...(sharedGroup && { sharedGroup }) };
  });
}

function fullestShardOf(
  { keyspaces }: DirectoryState,
  reports: ReportsByNode,
): Pick<StatusView, "fullestShard"> {
  const automatic = [...keyspaces.values()].filter(({ policy }) => isAutomatic(policy));
  const [fullestShard] = [...storedBytesOf(automatic, reports)]
    .map(([name, stored]) => ({ name, ...stored }))
    .sort((a, b) => b.bytes / b.bytesMax - a.bytes / a.bytesMax);
  return fullestShard === undefined ? {} : { fullestShard };
}

/** By shard name, for the shards whose leader has reported. */
export function storedBytesOf(
  keyspaces: readonly KeyspaceEntry[],
  reports: ReportsByNode,
): Map<string, StoredBytes> {
  const leaders = leadersOf(reports);
  const stored = new Map<string, StoredBytes>();
  for (const { name, group } of keyspaces.flatMap(({ shards }) => shards)) {
    const report = reports.get(leaders.get(group) ?? 0);
    if (report === undefined) continue;
    const bytes = report.shardBytes.get(group) ?? 0;
    stored.set(name, { bytes, bytesMax: shardBytesMax(report.keysBytesMax) });
  }
  return stored;
}

/** Each shard's bytes relative to the automatic policy's limit on its leader, by group ID. */
function byteRatiosOf(reports: ReportsByNode): Map<number, number> {
  const ratios = new Map<number, number>();
  for (const report of reports.values()) {
    for (const [group, bytes] of report?.shardBytes ?? [])
      ratios.set(group, bytes / shardBytesMax(report?.keysBytesMax ?? 0));
  }
  return ratios;
}

/** Transfers in progress, oldest first. */
export function transferViews(directory: DirectoryState, reports?: ReportsByNode): TransferView[] {
  const copied = new Map(
    [...(reports?.values() ?? [])].flatMap((it) => [...(it?.copyProgress ?? [])]),
  );
  return [...directory.workflows.values()].filter(isTransfer).map((workflow) => {
    const { id, keyspace, sender, receiver, step, startedAt } = workflow;
    return {
      kind: workflowKind(workflow),
      keyspace,
      step,
      from: sender.name,
      to: receiver.name,
      since: new Date(startedAt).toISOString(),
      ...(step === "copy" && copied.has(id) && { progress: copied.get(id) }),
    };
  });
}

/** The directory stores a move as a conversion. */
export function workflowKind<W extends Workflow>(workflow: W): W["kind"] | "move" {
  const { kind } = workflow;
  return isMove(workflow) ? "move" : kind;
}

function snapshotViews(ports: AdminPorts, reports: ReportsByNode): SnapshotView[] {
  const fleet = ports.fleet();
  const nameOf = (id: number) => {
    const group = groupById(fleet, id);
    return group?.shards ? raftGroupName(fleet, group) : (group?.name ?? `group ${id}`);
  };
  return [...reports].flatMap(([node, report]) =>
    (report?.snapshots ?? []).map(({ group, task, to, done }) => ({
      group: nameOf(group),
      node: ports.nameOf(node),
      task,
      ...(to !== 0 && { to: ports.nameOf(to) }),
      progress: done,
    })),
  );
}

function decisionViews({ keyspaces }: DirectoryState): DecisionView[] {
  return [...keyspaces.values()]
    .flatMap(
      ({ name, settings }) => settings.decisions?.map((it) => ({ ...it, keyspace: name })) ?? [],
    )
    .sort((a, b) => a.at - b.at)
    .slice(-DECISIONS_SHOWN_MAX)
    .map((decision) => ({ ...decision, at: new Date(decision.at).toISOString() }));
}

function reachableNodes(ports: AdminPorts): number[] {
  const gone = ports.unreachable();
  return [...ports.fleet().nodes.keys()].filter((node) => !gone.has(node));
}

async function survey(ports: AdminPorts, isPassive = false): Promise<Survey> {
  const nodes = isPassive ? reachableNodes(ports) : ports.fleet().nodes.keys();
  const reports = await ports.reports.reports(nodes, isPassive);
  const answering = [...reports].flatMap(([node, report]) => (report === undefined ? [] : [node]));
  const fleetGroups = currentRecords(ports);
  const memberships = await membershipsOf(ports.reports, fleetGroups, answering);
  const found = { fleetGroups, reports, memberships };
  return isPassive ? { ...found, reports: await withoutIsolatedLeaders(ports, found) } : found;
}

/**
 * An idle leader does not notice that its followers are gone. Where most voters did not report,
 * a leader therefore counts only if a quorum confirms it.
 */
async function withoutIsolatedLeaders(ports: AdminPorts, found: Survey): Promise<ReportsByNode> {
  const { reports, memberships } = found;
  const isInDoubt = (group: number) => {
    const voters = memberships.get(group)?.voters ?? [];
    return voters.filter((node) => reports.get(node)).length < majority(voters.length);
  };
  const claimants = [...reports.keys()].filter((node) => reports.get(node)?.leads.some(isInDoubt));
  const doubted = [...leadersOf(reports).keys()].filter(isInDoubt);
  const quorums = await ports.reports.quorumsOf(claimants, doubted);
  const checked = new Map(reports);
  for (const [node, report] of reports) {
    if (report === undefined) continue;
    const stands = (group: number) => !isInDoubt(group) || quorums.get(group)?.leader === node;
    checked.set(node, { ...report, leads: report.leads.filter(stands) });
  }
  return checked;
}

function nodeViews(ports: AdminPorts, { fleetGroups, reports, memberships }: Survey): NodeView[] {
  const gone = ports.unreachable();
  const active = fleetGroups.filter(({ state }) => state === "active");
  const countOf = (records: readonly FleetGroup[]) => new Set(records.map(raftGroupOf)).size;
  const votesIn = (node: number) =>
    countOf(active.filter(({ id }) => memberships.get(id)?.voters.includes(node)));
  const ledBy = (leads: ReadonlySet<number>) => countOf(active.filter(({ id }) => leads.has(id)));
  const views = [...ports.fleet().nodes.values()].map((node): NodeView => {
    const { id, name, zone, address, version } = node;
    const report = reports.get(id);
    const since = gone.get(id);
    return {
      name,
      host: node.host ?? ports.reports.hostOf(id),
      zone,
      address,
      state: nodeState(ports, node, since),
      onProbation: isOnProbation(ports.fleet(), id),
      unreachableSince: since?.toISOString() ?? null,
      version: report?.version ?? version,
      voters: votesIn(id),
      leads: report === undefined ? null : ledBy(new Set(report.leads)),
      uptimeSeconds: report?.uptimeSeconds ?? null,
      memoryBytes: report?.memoryBytes ?? null,
      keysBytes: report?.keysBytes ?? null,
      keysBytesMax: report?.keysBytesMax ?? null,
      cacheHits: report?.cacheHits ?? null,
      diskBytes: report?.diskBytes ?? null,
      requestsInFlight: report?.requestsInFlight ?? null,
    };
  });
  return views.sort((a, b) => compare(a.zone, b.zone) || byName(a, b));
}

function nodeState(ports: AdminPorts, node: FleetNode, gone: Date | undefined): NodeState {
  if (node.purged) return "purged";
  if (node.unreachableSince !== null || gone !== undefined) return "unreachable";
  if (node.state === "leaving") return "leaving";
  if (!node.drained) return "active";
  return dependentGroups(ports, node.id).length === 0 ? "drained" : "draining";
}

function groupViews(ports: AdminPorts, { fleetGroups, reports, memberships }: Survey): GroupView[] {
  const leaders = leadersOf(reports);
  const names = (nodes: readonly number[] = []) => nodes.map((node) => ports.nameOf(node));
  const views = fleetGroups.map((group): GroupView => {
    const { id, name, system, replicas } = group;
    const leader = leaders.get(id);
    const membership = memberships.get(id);
    const sharedGroup = sharedGroupName(ports.fleet(), id);
    return {
      name,
      id,
      ...(sharedGroup && { sharedGroup }),
      system,
      replicas,
      leader: leader === undefined ? null : ports.nameOf(leader),
      members: names(membership?.voters),
      learners: names(membership?.learners),
      joining: names(membership?.joining),
      leaving: names(membership?.leaving),
      state: groupState(group, leader),
    };
  });
  return views.sort((a, b) => Number(b.system) - Number(a.system) || byName(a, b));
}

function groupState(group: FleetGroup, leader: number | undefined): GroupView["state"] {
  if (group.state === "removing") return "removing";
  if (!group.created) return "new";
  if (leader === undefined) return "no leader";
  return group.confirmed === group.version ? "ok" : "moving";
}

function leadersOf(reports: ReportsByNode): Map<number, number> {
  const leaders = new Map<number, number>();
  for (const [node, report] of reports) {
    for (const group of report?.leads ?? []) leaders.set(group, node);
  }
  return leaders;
}

/** A node disconnects when its storage fails. Without this message, its peers would seem down. */
function storageProblems(ports: AdminPorts): string[] {
  const failure = ports.storageFailure();
  if (failure === undefined) return [];
  const name = ports.nameOf(ports.node);
  return [
    `node ${name} is disconnected because its storage failed (${failure.code}): ${failure.message}`,
  ];
}

function availabilityProblems(
  nodes: readonly NodeView[],
  groups: readonly RaftGroupView[],
): string[] {
  const problems: string[] = [];
  for (const { name, state, unreachableSince, leads } of nodes) {
    if (unreachableSince !== null) {
      problems.push(`node ${name} has been unreachable since ${unreachableSince}`);
    } else if (leads === null) problems.push(`node ${name} is not responding`);
    else if (state === "purged")
      problems.push(`node ${name} was declared lost and is being replaced`);
  }
  for (const group of groups) {
    if (group.state === "no leader") problems.push(`group ${groupText(group)} has no leader`);
  }
  return problems;
}

function reportedProblems(ports: AdminPorts, reports: ReportsByNode): string[] {
  return [...reports].flatMap(([node, report]) =>
    (report?.problems ?? []).map((problem) => `node ${ports.nameOf(node)}: ${problem}`),
  );
}

/** Sorts by name in natural order: "kv_2" precedes "kv_10". */
export function byName(a: { readonly name: string }, b: { readonly name: string }): number {
  return compare(a.name, b.name);
}

/** Created on first use, because loading the collation data costs time and megabytes of memory. */
let collator: Intl.Collator | undefined;

function compare(a: string, b: string): number {
  collator ??= new Intl.Collator("en", { numeric: true });
  return collator.compare(a, b);
}
