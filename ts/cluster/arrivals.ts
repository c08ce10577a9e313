/**
 * Nodes that have just come, and may bring further code at any moment.
 *
 * The programs of a cluster start side by side, and each binds its code when it gets there. A group
 * that is added, or grows, between the first and the last of them has fewer voters than it could, and
 * what it acknowledges can be lost with them. So it waits for those that are on their way, and no
 * longer: once nobody has come or brought code for a moment, whoever has the code is all there is.
 */
import type { GroupChange } from "../fleet/groups.ts";
import { type FleetState, hasModule } from "../fleet/state.ts";
import { ARRIVAL_MS_MAX, ARRIVAL_REST_MS } from "../limits.ts";

/** See the head of this file. */
export class Arrivals {
  private readonly node: number;
  /** How many nodes the program named to begin with, perhaps this one among them. */
  private readonly seeds: () => number;
  private readonly elapsed: () => number;
  private nodes: FleetState["nodes"] = new Map();
  /** When the last node came, this one included. */
  private cameAt: number;
  /** When the last node came or brought code, or what they all wait for went on. */
  private lastAt: number;

  /** `elapsed`: milliseconds of a clock that never goes back. */
  constructor(node: number, seeds: () => number, elapsed: () => number) {
    this.node = node;
    this.seeds = seeds;
    this.elapsed = elapsed;
    this.cameAt = elapsed();
    this.lastAt = this.cameAt;
  }

  /** The fleet's state has changed, of its groups these. */
  fleetChanged({ nodes }: FleetState, changed: readonly GroupChange[]): void {
    // Programs get to their code once these groups serve.
    if (changed.some(({ after }) => after?.system)) this.lastAt = this.elapsed();
    if (nodes === this.nodes) return;
    for (const { id, incarnation, modules } of nodes.values()) {
      const before = this.nodes.get(id);
      if (before?.incarnation !== incarnation) {
        this.cameAt = this.elapsed();
        this.lastAt = this.cameAt;
      } else if (id !== this.node && before.modules.length !== modules.length) {
        this.lastAt = this.elapsed();
      }
    }
    this.nodes = nodes;
  }

  /** For how many milliseconds further nodes and code may be on their way; 0 = none are. */
  get remaining(): number {
    const end = Math.min(this.lastAt + ARRIVAL_REST_MS, this.cameAt + ARRIVAL_MS_MAX);
    return Math.max(0, end - this.elapsed());
  }

  /**
   * For how many milliseconds others are still waited for that could bring this code, or could come at all
   * where a replica needs none; 0 = not.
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
