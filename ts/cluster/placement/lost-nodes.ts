/** The fleet's state transitions for disaster recovery. */
import { isInMemory } from "../../base/durability.ts";
import { DEPARTED_NODES } from "../../base/limits.ts";
import { type FleetGroup, isPartOf } from "./group.ts";
import type { Gap, Gaps } from "./recovery-gaps.ts";
import { type FleetState, raftGroupById, withGroup, withoutReplica } from "./state.ts";

/** Recoveries per group whose lost log ranges the fleet records. */
const GAPS_MAX = 8;

/** Points to the runbook for a shard without replicas. */
export const SEE_LOST_SHARD = 'See "Lost shard" in docs/operations/recovery.md';

/**
 * Permanently removes nodes that an operator declared lost. Idempotent.
 *
 * Targets lose those members and no others, so a surviving quorum stays intact. A group's leader
 * may need several steps to reach such a target.
 */
export function dropLostNodes(state: FleetState, nodes: readonly number[]): FleetState {
  let next = state;
  for (const id of nodes) next = drop(next, id);
  return next;
}

/** Whether all replicas were on lost nodes. In-memory groups are recreated instead. */
export function isLost(group: FleetGroup | undefined): boolean {
  return (
    group?.state === "active" && group.created && group.members.length === 0 && !isInMemory(group)
  );
}

/** Makes a node with an orphan replica the only member of a lost group. */
export function adoptOrphan(state: FleetState, id: number, node: number): FleetState {
  const group = raftGroupById(state, id);
  if (group === undefined || !isLost(group) || !state.nodes.has(node)) return state;
  return withGroup(state, { ...group, members: [node], version: group.version + 1 });
}

/** Records that a recovery may have replaced a group's entries after index `to`. */
export function recordRewind(state: FleetState, id: number, to: number, gap?: Gap): FleetState {
  const group = raftGroupById(state, id);
  if (group === undefined) return state;
  const rewound = { times: (group.rewound?.times ?? 0) + 1, to };
  const given = gap && { gaps: [...(group.gaps ?? []), gap].slice(-GAPS_MAX) };
  return withGroup(state, { ...group, ...given, rewound });
}

/** The recorded recovery gaps of all groups. */
export function gapsOf({ groups }: FleetState): Gaps {
  return groups.raftGroups().flatMap(({ id, gaps }) => (gaps ? [[id, gaps] as const] : []));
}

function drop(state: FleetState, id: number): FleetState {
  const node = state.nodes.get(id);
  if (node === undefined) return state;
  const nodes = new Map(state.nodes);
  nodes.delete(id);
  const lost = new Map([...state.lost, [id, node.name] as const].slice(-DEPARTED_NODES));
  let next: FleetState = { ...state, nodes, lost };
  for (const group of state.groups.raftGroups()) {
    if (!isPartOf(group, id)) continue;
    next =
      group.state === "removing"
        ? withoutReplica(next, group.id, id)
        : withGroup(next, without(group, id));
  }
  return next;
}

/** The group's target without a lost member. */
function without(group: FleetGroup, id: number): FleetGroup {
  const stays = (node: number) => node !== id;
  const { version, preferred, ...rest } = group;
  const leaving = group.leaving.filter(stays);
  if (group.leaving.includes(id)) return { ...group, leaving };
  const learners = group.learners.filter(stays);
  const members = group.members.filter(stays);
  const kept = preferred === undefined || preferred === id ? {} : { preferred };
  const changed = { ...rest, ...kept, version: version + 1 };
  if (members.length > 0) return { ...changed, members, learners, leaving };
  // No voter is left, so promote the learners and the departing members.
  const survivors = [...new Set([...learners, ...leaving])];
  return { ...changed, members: survivors, learners: [], leaving: [] };
}
