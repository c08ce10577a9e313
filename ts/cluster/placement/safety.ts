/**
 * Which nodes placement may trust with a vote: the disk rule, probation, and the version gate that
 * keeps both off until every node applies them.
 */
import { isInMemory } from "../../base/durability.ts";
import { FAULT_TOLERANT_VOTERS } from "../../base/limits.ts";
import type { FleetGroup } from "./group.ts";
import { eligibleNodes, FLEET_GROUP, type FleetNode, type FleetState } from "./state.ts";

type StoredGroup = Pick<FleetGroup, "durability">;

/**
 * Whether the safe placement rules apply. Every node computes targets from the fleet's log, so the
 * previous rules stay in force while any node, reachable or not, runs a release without these.
 */
export function usesSafePlacement({ nodes }: FleetState): boolean {
  for (const node of nodes.values()) if (!node.placesSafely) return false;
  return true;
}

/**
 * Whether the cluster keeps its data on disk. One node with a disk that joins an in-memory cluster
 * does not make it so: it would become the only voter of every group.
 */
function isDurableCluster(state: FleetState): boolean {
  const hasDisk = (node: FleetNode | undefined) => node !== undefined && !node.inMemory;
  // The map keeps the order in which nodes joined.
  const established = [...state.nodes.values()].filter((node) => !node.purged && !node.onProbation);
  if (hasDisk(established[0]) || established.filter(hasDisk).length > 1) return true;
  const voters = state.groups.byId(FLEET_GROUP)?.members ?? [];
  return voters.length > 0 && voters.every((id) => hasDisk(state.nodes.get(id)));
}

/** Whether a node is barred from voting in a group because the group is on disk and it has none. */
export function lacksDiskFor(state: FleetState, group: StoredGroup, id: number): boolean {
  if (!state.nodes.get(id)?.inMemory || isInMemory(group)) return false;
  return usesSafePlacement(state) && isDurableCluster(state);
}

/** Like `eligibleNodes`, among the nodes that may vote in this group. */
export function eligibleVoters(
  state: FleetState,
  group: StoredGroup,
  module: string | null,
): FleetNode[] {
  return eligibleNodes(state, module, ({ id }) => !lacksDiskFor(state, group, id));
}

/** Whether a node receives voters and leaders only where a group needs it. */
export function isOnProbation(state: FleetState, id: number): boolean {
  return state.nodes.get(id)?.onProbation === true && usesSafePlacement(state);
}

/** Whether a node that joins now is a founding node, which serves no probation. */
export function isBeingFounded({ nodes, groups }: FleetState): boolean {
  return nodes.size < FAULT_TOLERANT_VOTERS || groups.values().every(({ system }) => system);
}

/** Whether a voter has to leave a group for a reason other than balance. */
export function mustVacate(state: FleetState, group: StoredGroup, id: number): boolean {
  const node = state.nodes.get(id);
  return node?.state !== "active" || node.drained === true || lacksDiskFor(state, group, id);
}
