/** Plans the membership changes that take a group to the fleet's target. */

import type { GroupStatus, MemberAddress } from "../../replica/addon/engine.ts";
import { type FleetGroup, isNativeGroup, isPartOf } from "../placement/group.ts";
import { mustVacate, usesSafePlacement } from "../placement/safety.ts";
import { neededShards } from "../placement/sharing.ts";
import {
  canLead,
  FLEET_GROUP,
  type FleetState,
  groupsOfNode,
  hasModule,
} from "../placement/state.ts";
import { nextTarget, nextVoters, sameNodes, wantedTarget } from "../placement/targets.ts";

/** The next action of a group's leader. */
export type MembershipStep =
  /** The target is confirmed, and the preferred leader either leads or cannot. */
  | { readonly type: "done" }
  /** No step is possible at the moment. */
  | { readonly type: "wait"; readonly why: string }
  | { readonly type: "addLearner"; readonly member: MemberAddress }
  | { readonly type: "waitForMember"; readonly node: number }
  | {
      readonly type: "changeMembers";
      readonly voters: readonly number[];
      readonly learners: readonly number[];
    }
  /** Report that the target has been reached. */
  | { readonly type: "confirm" }
  /** Abandon an unreachable target and keep these voters. */
  | { readonly type: "keep"; readonly voters: readonly number[] }
  /** Transfer leadership. With `abandons`, the transferee need not have the module. */
  | { readonly type: "transfer"; readonly to: number; readonly abandons?: true };

/** The input of `nextStep`. */
export interface StepInput {
  /** Nodes to which optional transfers are suspended. See `TransferBackoff`. */
  readonly transferBackoff?: { has(node: number): boolean };
  /** This node, which leads the group. */
  readonly node: number;
  readonly fleet: FleetState;
  readonly group: FleetGroup;
  readonly status: GroupStatus;
  /** Whether the fleet has acknowledged this node's confirmation of the target. */
  readonly confirmed: boolean;
  /** The number of earlier attempts at this target. */
  readonly tries?: number | undefined;
  /** Whether both this node and the fleet consider a node reachable. */
  reachable(node: number): boolean;
  /** Whether a node is at one end of a partial partition. It then leads only as a last resort. */
  isCut(node: number): boolean;
  /** See `LeaderOffload.relieves`. */
  relieves(transferee: number, node: number): boolean;
}

/** A group's actual membership, compared with its target. */
class MembershipDiff {
  readonly input: StepInput;
  readonly voters: readonly number[];
  readonly all: readonly number[];
  /** Nodes that should be voters and are not. */
  readonly missing: readonly number[];

  constructor(input: StepInput) {
    this.input = input;
    const { members } = input.status;
    this.all = members.map(({ node }) => node);
    this.voters = members.filter(({ voter }) => voter).map(({ node }) => node);
    this.missing = input.group.members.filter((node) => !this.voters.includes(node));
  }

  hasCaughtUp(node: number): boolean {
    if (node === this.input.node) return true;
    return this.input.status.members.some((member) => member.node === node && member.caughtUp);
  }

  /** Whether the fleet has recorded the failure of every unreachable node among these. */
  isLost(nodes: readonly number[]): boolean {
    const { fleet, reachable } = this.input;
    return nodes.every(
      (node) => reachable(node) || fleet.nodes.get(node)?.unreachableSince !== null,
    );
  }

  /** Rotates on each attempt, because the engine rejects nodes with a slow disk or network. */
  pickTransferee(nodes: readonly number[]): number | undefined {
    const able = nodes.filter((node) => this.couldTakeOver(node));
    return able[(this.input.tries ?? 0) % able.length];
  }

  /** Whether leadership can be transferred to a node now. */
  couldTakeOver(node: number): boolean {
    const { fleet, group, reachable } = this.input;
    const able = this.voters.includes(node) && canLead(fleet, group, node);
    return able && reachable(node) && this.hasCaughtUp(node);
  }
}

/**
 * Computes the leader's next step as a pure function of the actual and the target membership.
 *
 * A step adds one learner, or adds, removes or replaces one voter, provided that a quorum is
 * reachable before and after. The exception is a single voter, which gains all others at once
 * because a group of two tolerates no failure. The actual membership can differ from the target in
 * any way, since previous leaders may have left earlier changes unfinished.
 */
export function nextStep(input: StepInput): MembershipStep {
  const { node, fleet, group, status, isCut } = input;
  if (status.role !== "leader") return { type: "wait", why: "this node does not lead" };
  const diff = new MembershipDiff(input);
  if (isCut(node) && !status.changing) {
    // Transfer first: later steps need the fleet's leader, which may be across the partition.
    const transferee = diff.pickTransferee(group.members.filter((one) => !isCut(one)));
    if (transferee !== undefined) return { type: "transfer", to: transferee };
  }
  if (!group.members.includes(node) && !status.changing) {
    // A departing leader transfers first, so that the group pauses once instead of twice.
    const able = group.members.filter((one) => canLead(fleet, group, one));
    const successors = able.filter((one) => canSucceed(input, one));
    const to = diff.pickTransferee(successors);
    // The engine keeps a shared group with the only member that has one of its modules.
    const abandons = to !== undefined && !servesAsMuch(fleet, group, to, node);
    if (to !== undefined) return { type: "transfer", to, ...(abandons && { abandons }) };
    // A leader without the module serves no requests, so any voter can succeed it.
    if (status.bound && able.length === 0) return withoutSuccessor(diff);
    if (status.bound && successors.length === 0)
      return { type: "wait", why: "a shard whose module the other voters lack has yet to move" };
  }
  return (
    addMissingLearner(diff) ?? waitForDirectoryDemotion(diff) ?? changeVoters(diff) ?? finish(diff)
  );
}

/** Whether a voter has this node's modules, except those that leave the cluster with it. */
function canSucceed({ node, fleet, group }: StepInput, voter: number): boolean {
  const isLeaving = fleet.nodes.get(node)?.state === "leaving";
  const shards = isLeaving ? neededShards(fleet, group) : (group.shards ?? []);
  return servesAsMuch(fleet, { ...group, shards }, voter, node);
}

/** Adds a missing member as a learner. */
function addMissingLearner(diff: MembershipDiff): MembershipStep | null {
  const { fleet, group, reachable } = diff.input;
  const wanted = [...diff.missing.filter((node) => reachable(node)), ...group.learners];
  const added = wanted.find((node) => !diff.all.includes(node));
  if (added === undefined) return null;
  const address = fleet.nodes.get(added)?.address;
  if (address === undefined || address === null) {
    return { type: "wait", why: `the address of node ${added} is not known` };
  }
  return { type: "addLearner", member: { node: added, address } };
}

/**
 * Keeps a leaving node in the fleet group while it may still vote in the directory. The node closes
 * once it is removed, and the fleet's state machine, in every release, allows the removal as soon
 * as the directory's target demotes the node to a learner.
 */
function waitForDirectoryDemotion({ input, all }: MembershipDiff): MembershipStep | null {
  const { fleet, group, status, reachable } = input;
  if (group.id !== FLEET_GROUP || status.changing) return null;
  const going = group.leaving.filter((node) => all.includes(node) && reachable(node));
  const mayVote = (node: number) =>
    groupsOfNode(fleet, node).some(
      ({ id, learners, confirmed, version }) =>
        id !== FLEET_GROUP && confirmed !== version && learners.includes(node),
    );
  if (!going.some(mayVote)) return null;
  return { type: "wait", why: "a node that leaves may still vote in the directory" };
}

/** Changes voters, or removes members that are not in the target. */
function changeVoters(diff: MembershipDiff): MembershipStep | null {
  const { voters, missing, all } = diff;
  const { group, status } = diff.input;
  if (!sameNodes(voters, group.members)) {
    const ready = missing.filter((node) => diff.input.reachable(node));
    if (missing.length > 0 && ready.length === 0) return withoutNewVoter(diff);
    if (dropsLiveVoter(diff)) return withoutVoter(diff);
    const wanted = group.members.filter((node) => !missing.includes(node) || ready.includes(node));
    const isAlone = voters.length === 1 && group.members.length > 2;
    const next = isAlone
      ? [...new Set([...voters, ...wanted])]
      : nextVoters(voters, wanted, stepFacts(diff));
    if (next === null) return withoutVoter(diff);
    if (isAlone && next.length === 2 && !diff.isLost(missing)) {
      return { type: "wait", why: "a third voter does not answer" };
    }
    const joining = next.find((node) => !voters.includes(node) && !diff.hasCaughtUp(node));
    if (joining !== undefined) return { type: "waitForMember", node: joining };
    return changeTo(diff, next);
  }
  const wanted = [...group.members, ...group.learners];
  const hasExtraMember = all.some((node) => !wanted.includes(node));
  return status.changing || hasExtraMember ? changeTo(diff, group.members) : null;
}

/**
 * Whether the target keeps an unreachable voter and gives up a live one that could stay, as when
 * a voter fails during a move. Without safe placement, the fleet would only set that target again.
 */
function dropsLiveVoter({ input, voters }: MembershipDiff): boolean {
  const { fleet, group, status, reachable } = input;
  if (status.changing || !usesSafePlacement(fleet)) return false;
  const stays = (node: number) => group.members.includes(node);
  const couldStay = (node: number) => isPartOf(group, node) && !mustVacate(fleet, group, node);
  return (
    voters.some((node) => stays(node) && !reachable(node)) &&
    voters.some((node) => !stays(node) && reachable(node) && couldStay(node))
  );
}

function stepFacts(diff: MembershipDiff) {
  const { input } = diff;
  const removalPriority = (node: number) => {
    // Remove this node last, so that it can drive the preceding steps.
    if (node === input.node) return 0;
    return input.reachable(node) ? 1 : 2;
  };
  // A lagging voter does not count towards a quorum.
  const reachable = (node: number) => input.reachable(node) && diff.hasCaughtUp(node);
  return { reachable, removalPriority };
}

function changeTo(diff: MembershipDiff, voters: readonly number[]): MembershipStep {
  const { members, learners } = diff.input.group;
  const stays = (node: number) => members.includes(node) || learners.includes(node);
  const rest = diff.all.filter((node) => !voters.includes(node) && stays(node));
  return { type: "changeMembers", voters, learners: rest };
}

/** All new voters are unreachable. Abandons the target once the fleet has recorded that. */
function withoutNewVoter(diff: MembershipDiff): MembershipStep {
  if (!diff.isLost(diff.missing) || diff.input.status.changing)
    return { type: "wait", why: "a new member does not answer" };
  return abandonTarget(diff.input, diff.voters);
}

/** No step is safe. Abandons the target if the cause is a failed voter that it retains. */
function withoutVoter(diff: MembershipDiff): MembershipStep {
  const { group, status, reachable } = diff.input;
  const unreachable = diff.voters.filter(
    (node) => group.members.includes(node) && !reachable(node),
  );
  if (unreachable.length === 0 || !diff.isLost(unreachable) || status.changing)
    return { type: "wait", why: "too few of its voters answer" };
  return abandonTarget(diff.input, diff.voters);
}

/**
 * No node in the target can lead. Abandons the target if the fleet would then plan a better one,
 * starting from the current voters or, if that only drops this node again, from one voter fewer.
 */
function withoutSuccessor(diff: MembershipDiff): MembershipStep {
  const { input, voters: all } = diff;
  const { node, fleet, group } = input;
  const others = all.filter((one) => one !== node);
  const choices = [all, ...others.map((other) => all.filter((one) => one !== other))];
  const voters = choices.find((members) => {
    const kept = { ...group, members, confirmed: group.version };
    const able = wantedTarget(fleet, kept).members.filter((one) => canLead(fleet, group, one));
    return (nextTarget(fleet, kept) ?? kept).members.some((one) => able.includes(one));
  });
  if (voters !== undefined) return abandonTarget(input, voters);
  return leaveToUnboundVoters(diff) ?? { type: "wait", why: "no other node can lead" };
}

/**
 * The last node with the module is leaving, and nodes without it will store the group. Leadership
 * moves only just before the removal, because a leader without the module would soon return it.
 */
function leaveToUnboundVoters(diff: MembershipDiff): MembershipStep | null {
  const { node, fleet, group, reachable } = diff.input;
  const own = fleet.nodes.get(node);
  if (!isNativeGroup(group) || own?.state !== "leaving" || own.purged) return null;
  const step = addMissingLearner(diff) ?? changeVoters(diff);
  if (step?.type !== "changeMembers" || step.voters.includes(node)) return step;
  const isVoter = (one: number) => diff.voters.includes(one);
  if (!step.voters.every(isVoter)) return changeTo(diff, [...step.voters, node]);
  const to = step.voters.find((one) => reachable(one) && diff.hasCaughtUp(one));
  return to === undefined ? null : { type: "transfer", to, abandons: true };
}

/**
 * Abandons the target in favor of these voters. The fleet rejects nodes that it has removed from
 * the group, but a leader with a stale target may have added one back. In that case, falls back to
 * the reachable nodes that the fleet still lists.
 */
function abandonTarget({ group, reachable }: StepInput, wanted: readonly number[]): MembershipStep {
  const known = wanted.filter((node) => isPartOf(group, node));
  const others = new Set([...known, ...group.members, ...group.leaving]);
  const voters = known.length === wanted.length ? wanted : [...others].filter(reachable);
  if (voters.length === 0 || sameNodes(voters, group.members)) {
    return { type: "wait", why: "the fleet would take no other target" };
  }
  return { type: "keep", voters };
}

/** The membership matches the target. Confirms it, then moves leadership if necessary. */
function finish(diff: MembershipDiff): MembershipStep {
  const { node, group, confirmed, isCut } = diff.input;
  if (!confirmed && group.confirmed !== group.version) return { type: "confirm" };
  // The engine transfers leadership once a voter has the module. Its view is fresher.
  if (!diff.input.status.bound) return { type: "done" };
  if (isCut(node)) return { type: "wait", why: "no node that reaches all can lead" };
  const better = betterLeaders(diff.input);
  if (better.length === 0) return { type: "done" };
  const to = diff.pickTransferee(better.filter((one) => !diff.input.transferBackoff?.has(one)));
  if (to !== undefined) return { type: "transfer", to };
  const why = better.some(diff.input.reachable) ? "has not caught up" : "does not answer";
  return { type: "wait", why: `node ${better.join(" or ")}, which should lead, ${why}` };
}

/** Whether a node has every module of a shared group's shards that the leader has. */
function servesAsMuch(
  fleet: FleetState,
  { shards = [] }: FleetGroup,
  node: number,
  leader: number,
): boolean {
  const has = (id: number, module: string) => {
    const found = fleet.nodes.get(id);
    return found !== undefined && hasModule(found, module);
  };
  return shards.every(({ module }) => has(node, module) || !has(leader, module));
}

/**
 * The members that should lead instead of this node: those that have agreed to relieve it, or else
 * the preferred leader.
 */
export function betterLeaders(
  input: Pick<StepInput, "node" | "fleet" | "group" | "isCut" | "relieves">,
): number[] {
  const { node, fleet, group, isCut, relieves } = input;
  const isAble = (one: number) =>
    one !== node &&
    canLead(fleet, group, one) &&
    !isCut(one) &&
    servesAsMuch(fleet, group, one, node);
  const relieving = group.members.filter((one) => isAble(one) && relieves(one, node));
  if (relieving.length > 0) return relieving;
  const [first] = group.members;
  return first !== undefined && isAble(first) && !relieves(node, first) ? [first] : [];
}
