/**
 * Computes each group's ideal placement and the next target towards it, as pure functions of the
 * fleet's state.
 *
 * A step adds, removes or replaces at most one voter or learner. It requires a reachable quorum
 * before the change and, not counting the new voter, after it. Each step reduces the distance to
 * the ideal placement, so balancing converges.
 */

import { type FleetGroup, isPartOf } from "./group.ts";
import { lacksDiskFor, mustVacate, usesSafePlacement } from "./safety.ts";
import {
  canLead,
  eligibleNodes,
  FLEET_GROUP,
  type FleetNode,
  type FleetState,
  hasCode,
  hasModule,
  isReachable,
} from "./state.ts";
import { firstVoters, type PlacedGroup, wantedVoters, withActive, withMembers } from "./voters.ts";

/** A group's voters, the preferred leader first, and its learners. */
export interface Target {
  readonly members: readonly number[];
  readonly learners: readonly number[];
}

/** The quorum size for a number of voters. */
export function majority(voters: number): number {
  return Math.floor(voters / 2) + 1;
}

/**
 * Whether a voter change is safe. A majority of the old voters must be reachable, and the reachable
 * voters that remain must be a majority of the smaller set.
 */
export function isSafeChange(
  before: readonly number[],
  after: readonly number[],
  reachable: (node: number) => boolean,
): boolean {
  const answering = before.filter(reachable);
  const kept = answering.filter((node) => after.includes(node));
  const needed = majority(Math.min(before.length, after.length));
  return answering.length >= majority(before.length) && kept.length >= needed;
}

/** The group with its next target. */
export function retarget(group: FleetGroup, target: Target): FleetGroup {
  const { members, learners } = target;
  const before = [...group.members, ...group.learners, ...group.leaving];
  const stays = new Set([...members, ...learners]);
  const leaving = [...new Set(before)].filter((node) => !stays.has(node));
  return { ...group, members, learners, leaving, version: group.version + 1 };
}

/** The target of a new group. Empty unless its first voter has the module. */
export function firstTarget(state: FleetState, group: PlacedGroup): Target {
  const { system, module } = group;
  const members = firstVoters(state, group);
  const creator = state.nodes.get(members[0] ?? 0);
  if (creator === undefined || !hasCode(creator, group)) return { members: [], learners: [] };
  const followers = system ? eligibleNodes(state, module).map(({ id }) => id) : [];
  return { members, learners: followers.filter((id) => !members.includes(id)) };
}

/** A group's ideal placement. In a system group, all other nodes with the module are learners. */
export function wantedTarget(state: FleetState, group: FleetGroup): Target {
  const members = withPreferredFirst(group.preferred, wantedVoters(state, group));
  if (!group.system) return { members, learners: [] };
  const followers = withMembers(state, eligibleNodes(state, group.module), group.members);
  const able = withActive(state, followers, drainedNodes(state, group));
  const learnerIds = withActive(state, able, group.learners).map(({ id }) => id);
  for (const id of [...group.members, ...group.learners]) {
    if (mustRemainLearner(state, group, id)) learnerIds.push(id);
  }
  return { members, learners: learnerIds.filter((id) => !members.includes(id)) };
}

/** The members with the preferred one first, if it is among them. */
export function withPreferredFirst(
  preferred: number | undefined,
  members: readonly number[],
): number[] {
  const rest = members.filter((node) => node !== preferred);
  if (preferred === undefined || rest.length === members.length) return rest;
  return [preferred, ...rest];
}

/** Drained nodes remain learners of the system groups. */
function drainedNodes(state: FleetState, group: FleetGroup): number[] {
  const follows = ({ id, unreachableSince }: FleetNode) =>
    unreachableSince === null || group.members.includes(id);
  return [...state.nodes.values()]
    .filter((node) => node.drained && hasModule(node, group.module) && follows(node))
    .map(({ id }) => id);
}

/**
 * Whether a leaving node must remain a learner of a system group. It needs the fleet's targets
 * while it may lead a group, and the directory's routes while it serves keys.
 */
function mustRemainLearner(state: FleetState, system: FleetGroup, id: number): boolean {
  const node = state.nodes.get(id);
  if (node?.state !== "leaving" || node.purged) return false;
  for (const group of state.groups.raftGroups()) {
    if (group === system) continue;
    const holds = group.system
      ? system.id === FLEET_GROUP && (group.members.includes(id) || group.leaving.includes(id))
      : isPartOf(group, id);
    if (holds) return true;
  }
  return false;
}

/**
 * Whether a group is on a leaving or drained node, or has a voter without the disk it needs. Such
 * groups move first.
 */
export function isUrgent(state: FleetState, group: FleetGroup): boolean {
  const { members, learners } = group;
  if (members.some((id) => lacksDiskFor(state, group, id))) return true;
  return [...members, ...learners].some((id) => {
    const node = state.nodes.get(id);
    return node?.state === "leaving" || node?.drained === true;
  });
}

/** The groups that a balancing round would change, with their new targets. At most `limit`. */
export function nextTargets(state: FleetState, limit: number): FleetGroup[] {
  const urgent: FleetGroup[] = [];
  const rest: FleetGroup[] = [];
  const degraded: FleetGroup[] = [];
  const repairsFirst = usesSafePlacement(state);
  for (const group of state.groups.raftGroups()) {
    const isDegraded = repairsFirst && !group.members.every((id) => isReachable(state, id));
    if (isUrgent(state, group)) urgent.push(group);
    else (isDegraded ? degraded : rest).push(group);
  }
  const changed: FleetGroup[] = [];
  for (const group of [...urgent, ...degraded, ...rest]) {
    if (changed.length >= limit) break;
    const next = nextTarget(state, group);
    if (next !== null) changed.push(next);
  }
  return changed;
}

/** The group with its next target, or `null` if balancing would not change it. */
export function nextTarget(state: FleetState, group: FleetGroup): FleetGroup | null {
  if (group.state !== "active") return null;
  if (!group.created) return nextCreator(state, group);
  if (group.confirmed !== group.version) return null;
  const wanted = wantedTarget(state, group);
  if (wanted.members.length === 0) return null;
  const voters = nextVoters(group.members, wanted.members, {
    reachable: (node) => isReachable(state, node),
    removalPriority: (node) => removalPriority(state, group, node),
  });
  if (voters !== null) return retarget(group, asTarget(group, wanted, voters));
  const learners = nextLearners(state, group, wanted);
  if (learners !== null) return retarget(group, { members: group.members, learners });
  if (sameNodes(group.members, wanted.members) && !sameOrder(group.members, wanted.members)) {
    return retarget(group, { members: wanted.members, learners: group.learners });
  }
  return null;
}

/**
 * Picks another creator if the first one failed before initializing the group. The voters stay the
 * same, so that two concurrent creators produce the same group.
 */
function nextCreator(state: FleetState, group: FleetGroup): FleetGroup | null {
  const { members, learners } = group;
  if (members.length === 0) {
    // All planned members were lost before the group was initialized.
    const target = firstTarget(state, group);
    return target.members.length === 0 ? null : retarget(group, target);
  }
  const creator = members.find((node) => canLead(state, group, node));
  if (creator === undefined || creator === members[0]) return null;
  const rest = members.filter((node) => node !== creator);
  return retarget(group, { members: [creator, ...rest], learners });
}

/** The input of `nextVoters`. */
export interface StepFacts {
  reachable(node: number): boolean;
  /** Removal priority: the voter with the highest value is removed first. */
  removalPriority(node: number): number;
}

/** The voters after the next safe step from `members` to `wanted`, `null` when there is none. */
export function nextVoters(
  members: readonly number[],
  wanted: readonly number[],
  { reachable, removalPriority }: StepFacts,
): number[] | null {
  const added = wanted.find((node) => !members.includes(node));
  const removed = members.filter((node) => !wanted.includes(node));
  removed.sort((a, b) => removalPriority(b) - removalPriority(a));
  const grown = added === undefined ? [] : [[...members, added]];
  const shrunk = removed.map((gone) => members.filter((node) => node !== gone));
  const swapped = added === undefined ? [] : shrunk.map((left) => [...left, added]);
  const difference = members.length - wanted.length;
  // Exceed the desired size only if a swap would leave too few reachable voters.
  const steps =
    difference > 0
      ? [...shrunk, ...swapped]
      : difference < 0
        ? [...grown, ...swapped]
        : [...swapped, ...grown];
  return steps.find((after) => isSafeChange(members, after, reachable)) ?? null;
}

/** Unreachable voters go first, then those that must vacate. 0.2.0 (format 5) reversed the two. */
function removalPriority(state: FleetState, group: FleetGroup, id: number): number {
  const unreachable = isReachable(state, id) ? 0 : 1;
  const vacating = mustVacate(state, group, id) ? 1 : 0;
  if (usesSafePlacement(state)) return 2 * unreachable + vacating;
  return Math.max(2 * vacating, unreachable);
}

/** Builds a target from these voters in placement order, and adjusts the learners. */
function asTarget(group: FleetGroup, wanted: Target, voters: readonly number[]): Target {
  const placed = wanted.members.filter((node) => voters.includes(node));
  const extra = voters.filter((node) => !wanted.members.includes(node));
  const members = [...placed, ...extra];
  const learners = group.learners.filter((node) => !members.includes(node));
  // A removed voter may stay on as a learner.
  const demoted = group.members.find(
    (node) => !members.includes(node) && wanted.learners.includes(node),
  );
  if (demoted !== undefined) learners.push(demoted);
  return { members, learners };
}

function nextLearners(state: FleetState, group: FleetGroup, wanted: Target): number[] | null {
  const reachable = (node: number) => isReachable(state, node);
  if (group.members.filter(reachable).length < majority(group.members.length)) return null;
  const { members, learners } = group;
  const target = [...wanted.learners, ...wanted.members];
  const removed = learners.find((node) => !target.includes(node));
  if (removed !== undefined) return learners.filter((node) => node !== removed);
  const added = wanted.learners.find((node) => ![...learners, ...members].includes(node));
  return added === undefined ? null : [...learners, added];
}

/** Whether two duplicate-free lists contain the same nodes. */
export function sameNodes(a: readonly number[], b: readonly number[]): boolean {
  return a.length === b.length && a.every((node) => b.includes(node));
}

function sameOrder(a: readonly number[], b: readonly number[]): boolean {
  return a.every((node, at) => b[at] === node);
}
