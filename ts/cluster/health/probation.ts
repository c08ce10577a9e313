/** Times the probation of new nodes. */
import { isOnProbation } from "../placement/safety.ts";
import type { FleetState } from "../placement/state.ts";

/**
 * Tracks when each node's probation ends, on this node's monotonic clock. Every node tracks it, so
 * a change of the fleet's leader does not restart the period. A restart of the node on probation
 * does, and so does an outage that the fleet has recorded.
 */
export class ProbationTimers {
  private timers = new Map<number, { readonly incarnation: number; readonly endsAt: number }>();
  private nodes: FleetState["nodes"] | undefined;

  /** Starts and cancels timers to match the fleet's state. */
  follow(fleet: FleetState, now: number): void {
    if (fleet.nodes === this.nodes) return;
    this.nodes = fleet.nodes;
    const previous = this.timers;
    this.timers = new Map();
    for (const { id, incarnation, unreachableSince, probationPeriod = 0 } of fleet.nodes.values()) {
      if (!isOnProbation(fleet, id) || unreachableSince !== null) continue;
      const running = previous.get(id);
      const endsAt = running?.incarnation === incarnation ? running.endsAt : now + probationPeriod;
      this.timers.set(id, { incarnation, endsAt });
    }
  }

  /** When a node's probation ends; `Infinity` if it has no running timer. */
  endsAt(node: number): number {
    return this.timers.get(node)?.endsAt ?? Number.POSITIVE_INFINITY;
  }
}
