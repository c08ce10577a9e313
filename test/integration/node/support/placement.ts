/** Helpers to inspect replica placement and to inject faults into groups. */
import type { FleetGroup } from "../../../../ts/cluster/placement/group.ts";
import { FLEET_GROUP, type FleetState, groupById } from "../../../../ts/cluster/placement/state.ts";
import { nextTargets } from "../../../../ts/cluster/placement/targets.ts";
import type { DataModule, RaftKVNode } from "../../../../ts/index.ts";
import type { TestableEngine } from "../../../../ts/replica/addon/engine-types.ts";
import { coreOf } from "./internals.ts";
import { eventually } from "./waiting.ts";

/** A consensus group that holds a number. Each command adds one. */
export const sumModule: DataModule<number, "add", number, "get", number> = {
  init: () => 0,
  command: (state) => [state + 1, state + 1],
  query: (state) => state,
};

/** Returns a node's local copy of the fleet state. */
export function fleetOf(node: RaftKVNode): FleetState {
  return coreOf(node).fleet;
}

/** Whether a node leads the fleet group, which plans placement, and is its preferred leader. */
export function leadsFleet(node: RaftKVNode): boolean {
  const { fleet, host, nodeId } = coreOf(node);
  const group = groupById(fleet, FLEET_GROUP);
  const isFirst = group?.members[0] === nodeId && group.confirmed === group.version;
  return isFirst && host.replica(FLEET_GROUP)?.leading === true;
}

/** Stops a node's replica of a group as an internal engine error would. */
export async function breakGroup(node: RaftKVNode, name: string): Promise<void> {
  const { fleet, engine } = coreOf(node);
  const group = fleet.groups.get(name);
  if (group === undefined) throw new Error(`there is no group ${name}`);
  await (engine as TestableEngine).breakGroup(group.id);
}

/**
 * Partitions `node` from `others`, replacing its previous partition. Both directions are blocked
 * unless `hears` is set, in which case the node still receives their requests.
 */
export function cutOff(
  node: RaftKVNode,
  others: readonly RaftKVNode[],
  { hears = false } = {},
): void {
  const ids = others.map((other) => coreOf(other).nodeId);
  (coreOf(node).engine as TestableEngine).cutOff(ids, hears ? [] : ids);
}

/** Returns the actual number of voters in a group, according to this node's replica. */
export async function votersOf(node: RaftKVNode, group: number): Promise<number> {
  const { members } = await coreOf(node).engine.groupStatus(group);
  return members.filter(({ voter }) => voter).length;
}

/** Returns all groups except the system groups. */
export function groupsOf(node: RaftKVNode): FleetGroup[] {
  return [...fleetOf(node).groups.values()].filter(({ system }) => !system);
}

/** Describes why placement has not converged in this node's view, or returns `undefined`. */
async function placementProblem(node: RaftKVNode, count: number): Promise<string | undefined> {
  const fleet = fleetOf(node);
  if (fleet.nodes.size !== count) return `${fleet.nodes.size} nodes`;
  const [moved] = nextTargets(fleet, 1);
  if (moved !== undefined) return `${moved.name} is to be moved`;
  for (const { name, confirmed, version, state } of fleet.groups.values()) {
    if (state !== "active") return `${name} is being removed`;
    if (confirmed !== version) return `${name} is being moved`;
  }
  for (const { name, members } of groupsOf(node)) {
    const leader = await node.fleet.whereisLeader(name);
    const [first] = members.map((id) => fleet.nodes.get(id)?.name);
    if (leader !== first) return `${name} is led by ${leader}, not by ${first}`;
  }
  return undefined;
}

/** Waits until every node sees each group at its target placement, led by its first member. */
export async function waitForPlacement(nodes: readonly RaftKVNode[]): Promise<void> {
  let problem: string | undefined;
  const hasConverged = async () => {
    // A node that has not yet learned of a new group would find nothing to wait for.
    const groupIds = nodes.map((node) => groupsOf(node).map(({ id }) => id));
    if (new Set(groupIds.map((ids) => ids.sort().join())).size > 1) {
      problem = "the nodes know different groups";
      return false;
    }
    for (const node of nodes) {
      problem = await placementProblem(node, nodes.length);
      if (problem !== undefined) return false;
    }
    return true;
  };
  try {
    await eventually("placement to converge", hasConverged);
  } catch (error) {
    throw new Error(`${error}: ${problem}`);
  }
}

/** Binds the code of groups on all nodes and adds the groups, with three replicas each. */
export async function addGroups(
  nodes: readonly RaftKVNode[],
  names: readonly string[],
): Promise<void> {
  for (const name of names) {
    for (const node of nodes) await node.fleet.bindGroupModule(name, sumModule);
    await nodes[0]?.fleet.addConsensusGroup(name, 3, { module: sumModule });
  }
}

/** Returns the number of members and distinct zones of each group. */
export function zoneSpread(node: RaftKVNode): { name: string; members: number; zones: number }[] {
  const { nodes } = fleetOf(node);
  return groupsOf(node).map(({ name, members }) => {
    const zones = new Set(members.map((id) => nodes.get(id)?.zone));
    return { name, members: members.length, zones: zones.size };
  });
}
