/**
 * Replicas of shards whose code this program has not bound. The engine keeps them by itself, and the host runs
 * nothing of them. But one may be elected, and has to look after the members then; and it may be damaged.
 */
import type { NativeEngine } from "../native/engine.ts";
import type { Difference } from "./checks.ts";
import { KeptQuarantine } from "./kept-quarantine.ts";
import type { Replica } from "./replica.ts";

/** As much of a replica as rebuilding it takes. */
export type Rebuildable = Pick<Replica, "group" | "name" | "quarantine">;

interface Quarantined extends Rebuildable {
  readonly difference: Difference | null;
}

/** See the head of this file. */
export class UnboundReplicas {
  /** The groups that this node leads. */
  readonly led = new Set<number>();
  private readonly engine: NativeEngine;
  private readonly quarantined = new Map<number, Quarantined>();

  constructor(engine: NativeEngine) {
    this.engine = engine;
  }

  /** Whether this node leads a group, and how to make sure of it. No read of the host has the number 0. */
  lead(group: number): Pick<Replica, "leading" | "confirmed"> {
    return { leading: this.led.has(group), confirmed: () => this.engine.readIndex(group, 0) };
  }

  isInQuarantine(group: number): boolean {
    return this.quarantined.has(group);
  }

  /** What a replica is in quarantine for, unless it has no state at all. */
  differenceOf(group: number): Difference | null {
    return this.quarantined.get(group)?.difference ?? null;
  }

  /** `difference`: from its leader's state; `null`: there is none here that can be read. */
  quarantine(group: number, name: string, difference: Difference | null): Rebuildable {
    this.release(group);
    const replica: Quarantined = { group, name, quarantine: null, difference };
    // Should it be elected, the engine hands over by itself.
    const context = { engine: this.engine, released: () => this.release(group), elected: () => {} };
    replica.quarantine = new KeptQuarantine(replica, context, difference === null);
    this.quarantined.set(group, replica);
    return replica;
  }

  /** The replica is closed, or gets its code. */
  forget(group: number): void {
    this.led.delete(group);
    this.release(group);
  }

  private release(group: number): void {
    this.quarantined.get(group)?.quarantine?.end();
    this.quarantined.delete(group);
  }
}
