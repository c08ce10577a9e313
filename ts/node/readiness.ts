/** The readiness check behind `/readyz`. */
import { catchUpProblems } from "../admin/reports/lag.ts";
import { sharedGroupName } from "../admin/sharing.ts";
import { isInMemory } from "../base/durability.ts";
import { describeModuleOwner, type FleetGroup } from "../cluster/placement/group.ts";
import { FLEET_GROUP, hasModule } from "../cluster/placement/state.ts";
import type { Core } from "./core/core.ts";

/** Apply backlog above which a node is not ready. */
const READY_APPLY_BYTES_MAX = 8 * 1024 * 1024;

/** Whether a node can serve calls and take over from its peers. */
export interface Readiness {
  readonly ready: boolean;
  /** The reasons why the node is not ready, one sentence each. */
  readonly reasons: readonly string[];
}

/** The most groups named in a reason. */
const NAMED = 5;

/**
 * The modules that this node had before its restart, and is expected to bind again.
 * The wait is limited: the application may have dropped a keyspace, or open it on the first request.
 */
export function awaitedModules(core: Core): ReadonlySet<string> {
  const { cluster, fleet, nodeId, previousModules, settings } = core;
  const own = fleet.nodes.get(nodeId);
  const waited = performance.now() - (cluster.joinedAt ?? 0);
  if (own === undefined || waited > settings.keyspaceReopenTimeout) return new Set();
  return new Set(previousModules.filter((module) => !hasModule(own, module)));
}

/** Keyspaces and groups in which this node votes, and which it could lead before its restart. */
function awaitedCode(core: Core): string[] {
  const { fleet, nodeId } = core;
  const missing = awaitedModules(core);
  const isAwaited = ({ state, module, members }: FleetGroup) =>
    state === "active" && missing.has(module) && members.includes(nodeId);
  return [...new Set(fleet.groups.values().filter(isAwaited).map(describeModuleOwner))];
}

/** Counts the in-memory groups whose local replica has not yet been restored from peers. */
function missingInMemory({ fleet, groups, nodeId }: Core): number {
  const here = new Set(groups.storedGroups());
  const isMissing = (group: FleetGroup) =>
    isInMemory(group) && group.created && group.members.includes(nodeId) && !here.has(group.id);
  return fleet.groups.values().filter(isMissing).length;
}

/**
 * The names of the local groups that cannot take calls, each under its first cause. A replica keeps
 * its last leader while no election can succeed, so reachability has to be checked too. A cause that
 * affects a whole shared group is listed once.
 */
export function unavailableGroups(
  core: Core,
): Record<"leaderless" | "cutOff" | "withoutCode", string[]> {
  const gone = core.controller.unreachableNodes();
  const reachable = [...core.fleet.nodes.values()].filter(({ id }) => !gone.has(id));
  const lacksCode = (group: FleetGroup) =>
    group.state === "active" &&
    !group.system &&
    !reachable.some((node) => hasModule(node, group.module));
  const leaderless = new Set<string>();
  const cutOff = new Set<string>();
  const withoutCode = new Set<string>();
  for (const id of [FLEET_GROUP, ...core.groups.storedGroups()]) {
    const replica = core.host.replica(id);
    const group = core.fleet.groups.byId(id);
    if (replica === undefined) {
      // The engine stores a native shard even where the host lacks its code.
      if (group !== undefined && lacksCode(group)) withoutCode.add(group.name);
      continue;
    }
    const members = group?.members ?? [];
    const reached = members.filter((member) => !gone.has(member)).length;
    const together = sharedGroupName(core.fleet, id) ?? replica.name;
    if (!replica.isServed) leaderless.add(replica.sharedGroup?.isServed ? replica.name : together);
    else if (reached * 2 <= members.length && members.length > 0) cutOff.add(together);
  }
  return { leaderless: [...leaderless], cutOff: [...cutOff], withoutCode: [...withoutCode] };
}

/**
 * A node is ready if its storage is writable, all local groups have a leader and a reachable
 * quorum, its replicas have caught up, and its apply backlog is small.
 */
export function readinessOf(core: Core, isStarting = false): Readiness {
  const reasons = isStarting ? ["the node is still opening its keyspaces"] : [];
  const { storageFailure } = core;
  if (storageFailure !== undefined) {
    const { code, message } = storageFailure;
    const next = code === "STORAGE_FULL" ? "resumes once there is space" : "must be opened again";
    reasons.push(`the node's storage failed (${code}), it ${next}: ${message}`);
  }
  if (!core.cluster.isJoined) reasons.push("the node is not in its cluster");
  for (const owner of awaitedCode(core).slice(0, NAMED)) {
    reasons.push(`the application has not reopened ${owner}, so this node cannot lead it`);
  }
  const { leaderless, cutOff } = unavailableGroups(core);
  const some = (names: readonly string[]) =>
    names.length === 1
      ? `1 group of this node, ${names[0]},`
      : `${names.length} groups of this node, such as ${names.slice(0, NAMED).join(", ")},`;
  const have = leaderless.length === 1 ? "has" : "have";
  if (leaderless.length > 0) reasons.push(`${some(leaderless)} ${have} no leader`);
  if (cutOff.length > 0) reasons.push(`${some(cutOff)} cannot reach a quorum`);
  const counted = core.engine.statistics();
  const { eventBytes, groupsInDoubt } = counted;
  const missing = groupsInDoubt + missingInMemory(core);
  const subject = missing === 1 ? "1 group of this node is" : `${missing} groups of this node are`;
  if (missing > 0) reasons.push(`${subject} recovering data that was only in memory`);
  reasons.push(...catchUpProblems(counted));
  if (eventBytes > READY_APPLY_BYTES_MAX) {
    reasons.push(`${eventBytes} bytes of committed entries wait to be applied`);
  }
  return { ready: reasons.length === 0, reasons };
}
