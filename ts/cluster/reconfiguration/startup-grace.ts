/** A grace period for nodes that are still starting up. */

import { ARRIVAL_MS_MAX } from "../../base/limits.ts";
import type { GroupChange } from "../placement/group-index.ts";
import { type FleetState, hasModule } from "../placement/state.ts";

/** Time without a new node or module binding after which a new group stops waiting for more. */
export const ARRIVAL_QUIET_MS = 1_000;

/**
 * Tracks whether more nodes or modules are likely to appear shortly.
 *
 * The nodes of a cluster start concurrently and bind their modules at different times. A group
 * created or grown in between would have fewer voters than it could, which puts acknowledged writes
 * at risk. It therefore waits until no node has joined or bound a module for a moment.
 */
export class StartupGrace {
  private readonly node: number;
  /** The number of seed nodes, which may include this node. */
  private readonly seeds: () => number;
  private readonly elapsed: () => number;
  private nodes: FleetState["nodes"] = new Map();
  /** When the latest node joined, including this one. */
  private lastJoinAt: number;
  /** When a node last joined or bound a module, or a system group changed. */
  private lastActivityAt: number;

  /** `elapsed` is a monotonic clock, in milliseconds. */
  constructor(node: number, seeds: () => number, elapsed: () => number) {
    this.node = node;
    this.seeds = seeds;
    this.elapsed = elapsed;
    this.lastJoinAt = elapsed();
    this.lastActivityAt = this.lastJoinAt;
  }

  /** Extends the grace period if the change shows startup activity. */
  fleetChanged({ nodes }: FleetState, changed: readonly GroupChange[]): void {
    // Applications can bind their modules only once the system groups serve.
    if (changed.some(({ after }) => after?.system)) this.lastActivityAt = this.elapsed();
    if (nodes === this.nodes) return;
    for (const { id, incarnation, modules } of nodes.values()) {
      const before = this.nodes.get(id);
      if (before?.incarnation !== incarnation) {
        this.lastJoinAt = this.elapsed();
        this.lastActivityAt = this.lastJoinAt;
      } else if (id !== this.node && before.modules.length !== modules.length) {
        this.lastActivityAt = this.elapsed();
      }
    }
    this.nodes = nodes;
  }

  /** Milliseconds left in the grace period. */
  get remaining(): number {
    const end = Math.min(this.lastActivityAt + ARRIVAL_QUIET_MS, this.lastJoinAt + ARRIVAL_MS_MAX);
    return Math.max(0, end - this.elapsed());
  }

  /**
   * Milliseconds to keep waiting for other nodes to bind `module`, or just to join if it is `null`.
   * Returns 0 if no node is missing.
   */
  expected(module: string | null): number {
    const { remaining } = this;
    return remaining > 0 && this.isMissing(module) ? remaining : 0;
  }

  private isMissing(module: string | null): boolean {
    if (this.nodes.size < this.seeds()) return true;
    if (module === null) return false;
    return [...this.nodes.values()].some(
      (node) =>
        node.id !== this.node &&
        node.state === "active" &&
        node.unreachableSince === null &&
        !hasModule(node, module),
    );
  }
}
