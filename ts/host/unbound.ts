/**
 * Quarantines of shards whose code this program has not bound. The engine keeps such a replica by itself, and
 * the host has none; but it may be damaged as any other, and is rebuilt in the same way.
 */
import { KeptQuarantine, type KeptQuarantineContext } from "./kept-quarantine.ts";
import type { Replica } from "./replica.ts";

/** As much of a replica as rebuilding it takes. */
export type Rebuildable = Pick<Replica, "group" | "name" | "quarantine">;

/** See the head of this file. */
export class UnboundQuarantines {
  private readonly engine: KeptQuarantineContext["engine"];
  private readonly replicas = new Map<number, Rebuildable>();

  constructor(engine: KeptQuarantineContext["engine"]) {
    this.engine = engine;
  }

  has(group: number): boolean {
    return this.replicas.has(group);
  }

  /** `isLost`: there is no state here that can be read. */
  begin(group: number, name: string, isLost: boolean): Rebuildable {
    this.end(group);
    const replica: Rebuildable = { group, name, quarantine: null };
    // Should it be elected, the engine hands over by itself.
    const context = { engine: this.engine, released: () => this.end(group), elected: () => {} };
    replica.quarantine = new KeptQuarantine(replica, context, isLost);
    this.replicas.set(group, replica);
    return replica;
  }

  /** The replica is rebuilt, is closed, or gets its code. */
  end(group: number): void {
    this.replicas.get(group)?.quarantine?.end();
    this.replicas.delete(group);
  }
}
