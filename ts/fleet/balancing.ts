/**
 * One round of balancing, as commands to the fleet.
 *
 * The fleet's machine adds one voter with each target. A group with two voters stops with either of
 * them, so one that is to have three or more goes from one voter to three at once: the target in
 * between is confirmed in the same moment, and the group's leader never sees it. That is said with
 * commands that every version knows, since nodes of all versions read one log and have to come to
 * the same state.
 */
import type { ConfirmTargets } from "./commands.ts";
import type { FleetGroup } from "./group.ts";
import { type FleetState, isReachable, withGroup } from "./state.ts";
import { nextTargets, wantedTarget } from "./targets.ts";

/** A command that a round consists of. */
export type BalancingCommand =
  | ConfirmTargets
  | { readonly type: "balance"; readonly limit: number };

/** What a round would do. */
export interface BalancingRound {
  /** To be sent in one go, in this order; none when every group is where it should be. */
  readonly commands: readonly BalancingCommand[];
  /** Would a group that had one voter have two, for want of a third node with its code? */
  readonly makesPair: boolean;
  /** Does it move a group that has data of programs? */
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
    ...state.groups.values().filter((group) => isHalfway(state, group)),
  ];
  const makesPair = doubled.some((group) => wantsMore(group) && !growing.includes(group));
  const kind = { makesPair, movesData: changed.some(({ system }) => !system) };
  const balance = { type: "balance", limit } as const;
  const first = changed.length === 0 ? [] : [balance];
  if (growing.length === 0) return { commands: first, ...kind };
  const targets = growing.map(({ id, version, members }) => ({ group: id, version, members }));
  const passed = { type: "confirmTargets", targets } as const;
  // All other groups that could be moved have a target now that is not confirmed.
  return { commands: [...first, passed, { ...balance, limit: growing.length }], ...kind };
}

/**
 * Is a group to have two voters that could have three? Such a target is left where a group could be moved
 * only once the commands of a round were on their way.
 */
function isHalfway(state: FleetState, group: FleetGroup): boolean {
  const { members, leaving, created, version, confirmed } = group;
  const isGrowing = members.length === 2 && leaving.length === 0 && created;
  if (!isGrowing || group.state !== "active" || version === confirmed) return false;
  // One that does not answer may have to be given up, which a target that counts as reached does not allow.
  const areThere = members.every((node) => isReachable(state, node));
  return areThere && wantedTarget(state, group).members.length > 2;
}

/** Could a group that has one voter get others now? It is lost with that node's disk. */
export function isAnyAlone(state: FleetState): boolean {
  if (state.nodes.size < 2) return false;
  return state.groups
    .values()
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
