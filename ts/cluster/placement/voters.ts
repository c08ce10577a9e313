/**
 * Chooses the voters of a group. Safety comes before balance:
 *
 * 1. A group that is on disk gets no voter without a disk.
 * 2. While a voter is unreachable, the group keeps its live voters, and any new voter replaces the
 *    unreachable one.
 * 3. A node on probation fills only the places that no established node can.
 *
 * This is part of the fleet's state machine. A change to any result needs a version gate such as
 * `usesSafePlacement`, or nodes would compute different states from the same log.
 */
import { FAULT_TOLERANT_VOTERS } from "../../base/limits.ts";
import { type FleetGroup, isNativeGroup } from "./group.ts";
import { placeGroup, systemVoters } from "./placement.ts";
import { eligibleVoters, isOnProbation, lacksDiskFor, usesSafePlacement } from "./safety.ts";
import { FLEET_GROUP, type FleetNode, type FleetState, hasCode, isReachable } from "./state.ts";

/** The fields of a group that placement depends on. */
export type PlacedGroup = Pick<
  FleetGroup,
  "id" | "replicas" | "system" | "module" | "settings" | "durability" | "shards"
>;

/** The voters of a new group, the preferred leader first. */
export function firstVoters(state: FleetState, group: PlacedGroup): number[] {
  // Among nodes on probation, prefer those that the cluster already depends on.
  const incumbents = state.groups.byId(FLEET_GROUP)?.members ?? [];
  return balancedVoters(state, group, newCandidates(state, group), incumbents);
}

/**
 * The voters that an existing group should have, the preferred leader first. An unreachable voter
 * causes no move by itself, because it may only be restarting.
 */
export function wantedVoters(state: FleetState, group: FleetGroup): number[] {
  const { members } = group;
  const candidates = candidatesFor(state, group);
  const balanced = balancedVoters(state, group, candidates, members);
  const isLive = (id: number) => isReachable(state, id);
  if (members.every(isLive) || !usesSafePlacement(state)) return balanced;

  const [current, spare] = partition(candidates, ({ id }) => members.includes(id));
  const [live, unreachable] = partition(current, ({ id }) => isLive(id));
  const keepsLive = live.every(({ id }) => balanced.includes(id));
  const addsVoter = balanced.some((id) => !members.includes(id));
  if (keepsLive && (!addsVoter || balanced.every(isLive))) return balanced;

  const [ready, waiting] = partition(
    spare,
    ({ id }) => !isOnProbation(state, id) || balanced.includes(id),
  );
  const count = Math.min(balanced.length, members.length);
  return placeInTiers(group, count, [live, ready, unreachable, waiting]);
}

/** These nodes, and those of `more` that are active. */
export function withActive(
  state: FleetState,
  nodes: readonly FleetNode[],
  more: readonly number[],
): FleetNode[] {
  const all = new Map(nodes.map((node) => [node.id, node]));
  for (const id of more) {
    const node = state.nodes.get(id);
    if (node?.state === "active") all.set(id, node);
  }
  return [...all.values()];
}

/** The eligible nodes and the active members; drained nodes only if there are no others. */
export function withMembers(
  state: FleetState,
  eligible: FleetNode[],
  members: readonly number[],
): FleetNode[] {
  const undrained = withActive(state, eligible, members).filter((node) => !node.drained);
  return undrained.length > 0 ? undrained : eligible;
}

function newCandidates(state: FleetState, group: PlacedGroup): FleetNode[] {
  return eligibleVoters(state, group, isNativeGroup(group) ? null : group.module);
}

/** A member remains a candidate while it is unreachable or has not bound the code yet. */
function candidatesFor(state: FleetState, group: FleetGroup): FleetNode[] {
  const eligible = newCandidates(state, group);
  const couldLead = (node: FleetNode | undefined) => node !== undefined && hasCode(node, group);
  // A diskless voter stays for as long as no node with a disk could lead in its place.
  const members = group.members.filter(
    (id) =>
      !lacksDiskFor(state, group, id) ||
      (couldLead(state.nodes.get(id)) && !eligible.some(couldLead)),
  );
  return withMembers(state, eligible, members);
}

/** Among nodes on probation `incumbents` come first, so that one never displaces another. */
function balancedVoters(
  state: FleetState,
  group: PlacedGroup,
  candidates: readonly FleetNode[],
  incumbents: readonly number[],
): number[] {
  const [onProbation, established] = partition(candidates, ({ id }) => isOnProbation(state, id));
  const reserves = partition(onProbation, ({ id }) => incumbents.includes(id));
  const count = group.system
    ? systemVoters(Math.max(established.length, Math.min(candidates.length, FAULT_TOLERANT_VOTERS)))
    : group.replicas;
  const canLead = (node: FleetNode) => isReachable(state, node.id) && hasCode(node, group);
  if (isNativeGroup(group) && !established.some(canLead)) {
    const able = reserves.map((tier) => tier.filter(canLead));
    const [leader] = placeInTiers(group, 1, able);
    established.push(...onProbation.filter(({ id }) => id === leader));
  }
  return placeInTiers(group, count, [established, ...reserves]);
}

/** Exhausts each tier before the next. Within a tier, nodes that have the code come first. */
function placeInTiers(
  group: PlacedGroup,
  count: number,
  tiers: readonly (readonly FleetNode[])[],
): number[] {
  const chosen: number[] = [];
  const placed: FleetNode[] = [];
  for (const tier of tiers) {
    if (chosen.length === count) break;
    const nodes = tier.filter(({ id }) => !chosen.includes(id));
    const parts = partition(nodes, (node) => !isNativeGroup(group) || hasCode(node, group));
    for (const part of parts) {
      chosen.push(...placeGroup(group.id, count - chosen.length, part, placed));
    }
    placed.push(...nodes);
  }
  return chosen;
}

function partition<T>(items: readonly T[], matches: (item: T) => boolean): [T[], T[]] {
  return [items.filter(matches), items.filter((item) => !matches(item))];
}
