/**
 * Nodes that were started again, and whose programs have yet to bind the code that they had.
 *
 * The fleet knows nothing of a node's former code, and prefers nodes that have it: it would move replicas off each
 * node that restarts, and back a moment later. So a round of balancing ends before the first group of such a node.
 * The fleet's own rules stay, since nodes of all versions read one log and have to come to the same state.
 *
 * Nothing waits that has to move: a group on a node that is to hold nothing, one with a single voter, and, after
 * a moment, one that only other nodes could lead.
 */
import { isAnyAlone } from "../fleet/balancing.ts";
import { type FleetGroup, needsNoCode } from "../fleet/group.ts";
import {
  canLead,
  eligibleNodes,
  type FleetNode,
  type FleetState,
  hasModule,
} from "../fleet/state.ts";
import { isUrgent, nextTarget, nextTargets } from "../fleet/targets.ts";
import { RETURN_UNLED_MS } from "../limits.ts";

interface Return {
  readonly until: number;
  /** The node before its restart, unless that was before this one's. */
  readonly former: FleetNode | undefined;
}

/** See the head of this file. Moments are those of a clock that never goes back. */
export class Returns {
  private readonly patience: number;
  private readonly returns = new Map<number, Return>();
  private nodes: FleetState["nodes"] = new Map();
  private unledSince: number | undefined;

  /** `patience`: for how many milliseconds a node's code is waited for. */
  constructor(patience: number) {
    this.patience = patience;
  }

  /** The fleet's state may have changed. */
  follow({ nodes }: FleetState, now: number): void {
    if (nodes === this.nodes) return;
    for (const id of this.returns.keys()) if (!nodes.has(id)) this.returns.delete(id);
    for (const { id, incarnation } of nodes.values()) {
      const former = this.nodes.get(id);
      if (incarnation === (former?.incarnation ?? 1)) continue;
      this.returns.set(id, { until: now + this.patience, former });
    }
    this.nodes = nodes;
  }

  /** How many groups the next round may move: `limit`, unless one of them waits. */
  movable(fleet: FleetState, limit: number, now: number): number {
    const isAnyBack = [...this.returns.values()].some(({ until }) => now < until);
    const waits = ({ id }: FleetGroup) =>
      this.waits(fleet, fleet.groups.byId(id) as FleetGroup, now);
    const waiting = isAnyBack ? nextTargets(fleet, limit).findIndex(waits) : -1;
    const isAnyUnled = waiting >= 0 && fleet.groups.values().some((it) => isUnled(fleet, it));
    this.unledSince = isAnyUnled ? (this.unledSince ?? now) : undefined;
    if (waiting < 0 || isAnyAlone(fleet)) return limit;
    return now - (this.unledSince ?? now) < RETURN_UNLED_MS ? waiting : limit;
  }

  private waits(fleet: FleetState, group: FleetGroup, now: number): boolean {
    if (!needsNoCode(group) || !group.created || isUrgent(fleet, group)) return false;
    return group.members.some((id) => {
      const [node, back] = [fleet.nodes.get(id), this.returns.get(id)];
      if (node === undefined || back === undefined || now >= back.until) return false;
      const hadIt = back.former === undefined || hasModule(back.former, group.module);
      return hadIt && !hasModule(node, group.module);
    });
  }
}

/** Does a group need its next target to be led? */
function isUnled(fleet: FleetState, group: FleetGroup): boolean {
  const leaders = group.created ? group.members : [];
  if (leaders.some((node) => canLead(fleet, group, node))) return false;
  return eligibleNodes(fleet, group.module).length > 0 && nextTarget(fleet, group) !== null;
}
