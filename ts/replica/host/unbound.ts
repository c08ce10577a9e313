/** Replicas of native shards whose module the application has not bound. */
import type { NativeEngine } from "../addon/engine.ts";
import type { Difference } from "./consistency-checks.ts";
import { NativeQuarantine } from "./quarantine.ts";
import type { Replica } from "./replica.ts";

/** The part of `Replica` that a rebuild needs. */
export type Rebuildable = Pick<Replica, "group" | "name" | "quarantine">;

interface Quarantined extends Rebuildable {
  readonly difference: Difference | null;
}

/**
 * The engine runs unbound replicas by itself. The host still tracks them, because one may be
 * elected and must then manage membership, or may need a rebuild.
 */
export class UnboundReplicas {
  /** The groups that this node leads. */
  readonly led = new Set<number>();
  private readonly engine: NativeEngine;
  private readonly quarantined = new Map<number, Quarantined>();

  constructor(engine: NativeEngine) {
    this.engine = engine;
  }

  /** This node's leadership of a group. Read number 0 is never used by `ReadIndexRounds`. */
  lead(group: number): Pick<Replica, "leading" | "confirmed"> {
    return { leading: this.led.has(group), confirmed: () => this.engine.readIndex(group, 0) };
  }

  isInQuarantine(group: number): boolean {
    return this.quarantined.has(group);
  }

  /** The mismatch that caused a quarantine; `null` if there is none or the state is unreadable. */
  differenceOf(group: number): Difference | null {
    return this.quarantined.get(group)?.difference ?? null;
  }

  /** Quarantines a replica. `difference` is `null` if its state is unreadable. */
  quarantine(group: number, name: string, difference: Difference | null): Rebuildable {
    this.release(group);
    const replica: Quarantined = { group, name, quarantine: null, difference };
    // If it is elected, the engine transfers leadership automatically.
    const context = { engine: this.engine, released: () => this.release(group), elected: () => {} };
    replica.quarantine = new NativeQuarantine(replica, context, difference === null);
    this.quarantined.set(group, replica);
    return replica;
  }

  /** Called when the replica closes or its module is bound. */
  forget(group: number): void {
    this.led.delete(group);
    this.release(group);
  }

  private release(group: number): void {
    this.quarantined.get(group)?.quarantine?.end();
    this.quarantined.delete(group);
  }
}
