/** A grace period for restarted nodes to bind their modules again. */
import { canGrowSingleVoterGroup } from "../placement/balancing.ts";
import { type FleetGroup, isNativeGroup } from "../placement/group.ts";
import {
  canLead,
  eligibleNodes,
  type FleetNode,
  type FleetState,
  hasCode,
} from "../placement/state.ts";
import { isUrgent, nextTarget, nextTargets } from "../placement/targets.ts";

/** Replaces `RETURN_MS_MAX` while a group needs a replica move to get a leader. */
export const RETURN_LEADERLESS_MS = 2_000;

interface Restart {
  readonly until: number;
  /** The node's record before its restart, if this process has seen it. */
  readonly former: FleetNode | undefined;
}

/**
 * Holds back rebalancing after a restart. Times are monotonic milliseconds.
 *
 * A restart clears a node's modules in the fleet, and placement prefers nodes with the module, so
 * replicas would move away and back moments later. The fleet's leader therefore ends a balancing
 * round before the first such group. The state machine itself cannot change, because all releases
 * must compute the same state.
 *
 * Necessary moves are not delayed: those off a drained or leaving node, those of a single-voter
 * group and, after a short wait, those of a group that no current member can lead.
 */
export class RestartGrace {
  private readonly graceMs: number;
  private readonly restarts = new Map<number, Restart>();
  private nodes: FleetState["nodes"] = new Map();
  private leaderlessSince: number | undefined;

  /** `graceMs` is the maximum wait for a node's modules. */
  constructor(graceMs: number) {
    this.graceMs = graceMs;
  }

  /** Starts a grace period for each node whose incarnation has changed. */
  follow({ nodes }: FleetState, now: number): void {
    if (nodes === this.nodes) return;
    for (const id of this.restarts.keys()) if (!nodes.has(id)) this.restarts.delete(id);
    for (const { id, incarnation } of nodes.values()) {
      const former = this.nodes.get(id);
      if (incarnation === (former?.incarnation ?? 1)) continue;
      this.restarts.set(id, { until: now + this.graceMs, former });
    }
    this.nodes = nodes;
  }

  /** How many groups the next round may move: `limit`, unless one of them has to wait. */
  movable(fleet: FleetState, limit: number, now: number): number {
    const isAnyBack = [...this.restarts.values()].some(({ until }) => now < until);
    const waits = ({ id }: FleetGroup) =>
      this.waits(fleet, fleet.groups.byId(id) as FleetGroup, now);
    const waiting = isAnyBack ? nextTargets(fleet, limit).findIndex(waits) : -1;
    const isAnyLeaderless =
      waiting >= 0 && fleet.groups.raftGroups().some((it) => needsMoveToLead(fleet, it));
    this.leaderlessSince = isAnyLeaderless ? (this.leaderlessSince ?? now) : undefined;
    if (waiting < 0 || canGrowSingleVoterGroup(fleet)) return limit;
    return now - (this.leaderlessSince ?? now) < RETURN_LEADERLESS_MS ? waiting : limit;
  }

  private waits(fleet: FleetState, group: FleetGroup, now: number): boolean {
    if (!isNativeGroup(group) || !group.created || isUrgent(fleet, group)) return false;
    return group.members.some((id) => {
      const [node, back] = [fleet.nodes.get(id), this.restarts.get(id)];
      if (node === undefined || back === undefined || now >= back.until) return false;
      const hadIt = back.former === undefined || hasCode(back.former, group);
      return hadIt && !hasCode(node, group);
    });
  }
}

/** Whether a group has to move before any member can lead it. */
function needsMoveToLead(fleet: FleetState, group: FleetGroup): boolean {
  const leaders = group.created ? group.members : [];
  if (leaders.some((node) => canLead(fleet, group, node))) return false;
  const isAble = (node: FleetNode) => hasCode(node, group);
  return eligibleNodes(fleet, null, isAble).length > 0 && nextTarget(fleet, group) !== null;
}
