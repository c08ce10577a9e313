/**
 * Plans the fleet commands for one balancing round.
 *
 * The state machine adds one voter per target, but a group of two tolerates no failure. To go from
 * one voter straight to three, a round confirms the intermediate target in the same log entry, so
 * the group's leader never sees it. This uses only commands that every release supports, because
 * all nodes must compute the same state.
 */
import type { ConfirmTargets } from "./commands.ts";
import type { FleetGroup } from "./group.ts";
import { type FleetState, isReachable, withGroup } from "./state.ts";
import { nextTargets, wantedTarget } from "./targets.ts";

/** A command in a balancing round. */
export type BalancingCommand =
  ConfirmTargets | { readonly type: "balance"; readonly limit: number };

/** A planned round. */
export interface BalancingRound {
  /** To be sent in one log entry, in this order. Empty if the fleet is balanced. */
  readonly commands: readonly BalancingCommand[];
  /** Whether a group would grow from one voter to only two, for lack of a third eligible node. */
  readonly makesPair: boolean;
  /** Whether the round moves application data. */
  readonly movesData: boolean;
}

/** The next round, which moves at most `limit` groups. */
export function balancingRound(state: FleetState, limit: number): BalancingRound {
  const changed = nextTargets(state, limit);
  const doubled = changed.filter(
    ({ id, members }) => members.length === 2 && state.groups.byId(id)?.members.length === 1,
  );
  const next = changed.reduce(withGroup, state);
  const growing = [
    ...doubled.filter((group) => wantedTarget(next, group).members.length > 2),
    ...state.groups.raftGroups().filter((group) => isHalfway(state, group)),
  ];
  const makesPair = doubled.some((group) => wantsMore(group) && !growing.includes(group));
  const kind = { makesPair, movesData: changed.some(({ system }) => !system) };
  const balance = { type: "balance", limit } as const;
  const first = changed.length === 0 ? [] : [balance];
  if (growing.length === 0) return { commands: first, ...kind };
  const targets = growing.map(({ id, version, members }) => ({ group: id, version, members }));
  const passed = { type: "confirmTargets", targets } as const;
  // The second `balance` skips the other moved groups, whose targets are now unconfirmed.
  return { commands: [...first, passed, { ...balance, limit: growing.length }], ...kind };
}

/**
 * Whether a group has a pending two-voter target but could have three voters. This happens when it
 * became movable while a round's commands were in flight.
 */
function isHalfway(state: FleetState, group: FleetGroup): boolean {
  const { members, leaving, created, version, confirmed } = group;
  const isGrowing = members.length === 2 && leaving.length === 0 && created;
  if (!isGrowing || group.state !== "active" || version === confirmed) return false;
  // A target with an unreachable voter may have to be abandoned, which confirming would prevent.
  const allReachable = members.every((node) => isReachable(state, node));
  return allReachable && wantedTarget(state, group).members.length > 2;
}

/** Whether any single-voter group can grow now. This is urgent: one disk failure would lose it. */
export function canGrowSingleVoterGroup(state: FleetState): boolean {
  if (state.nodes.size < 2) return false;
  return state.groups
    .raftGroups()
    .some(
      (group) =>
        isHalfway(state, group) ||
        (group.members.length === 1 &&
          (group.system || group.replicas > 1) &&
          group.state === "active" &&
          group.confirmed === group.version &&
          wantedTarget(state, group).members.length > 1),
    );
}

function wantsMore({ system, replicas }: FleetGroup): boolean {
  return system || replicas > 2;
}
