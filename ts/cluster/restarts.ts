/** Which nodes this one has seen start again and again. */
import type { FleetState } from "../fleet/state.ts";
import { RESTARTS_BORNE, RESTARTS_KNOWN_MS, RESTARTS_PROBATION_MS } from "../limits.ts";

/** See the head of this file. All times are milliseconds of one clock. */
export class Restarts {
  private nodes: FleetState["nodes"] | undefined;
  /** When each did so, the last time first. */
  private readonly times = new Map<number, number[]>();

  /** These are the fleet's nodes now. */
  follow(nodes: FleetState["nodes"], now: number): void {
    if (nodes === this.nodes) return;
    for (const { id, incarnation } of this.nodes?.values() ?? []) {
      if (!nodes.has(id)) this.forget(id);
      else if (nodes.get(id)?.incarnation !== incarnation) this.add(id, now);
    }
    this.nodes = nodes;
  }

  /** Has a node yet to show that it stays? */
  isOnProbation(node: number, now: number): boolean {
    const times = this.times.get(node) ?? [];
    return times.length > RESTARTS_BORNE && now - (times[0] as number) < RESTARTS_PROBATION_MS;
  }

  /** Forgets those of a node. */
  forget(node: number): void {
    this.times.delete(node);
  }

  private add(node: number, now: number): void {
    const earlier = this.times.get(node)?.filter((time) => now - time < RESTARTS_KNOWN_MS) ?? [];
    this.times.set(node, [now, ...earlier]);
  }
}
