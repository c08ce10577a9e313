/** Reads the leader leases that the engine publishes in shared memory. */
import type { NativeEngine } from "../addon/engine.ts";
import { LEASE_FOREVER } from "../addon/frames.ts";

/**
 * Checks a lease against the clock on every read.
 *
 * It uses the engine's clock, which advances during system suspend. JavaScript has no safe
 * equivalent on Linux: `performance.now()` pauses and `Date.now()` can be set back. The time cannot
 * be cached, because a suspend can occur between any two reads. A sole voter skips the native call.
 */
export class Leases {
  /** Every slot's lease, then every slot's index. */
  private readonly slots: Int32Array;
  private readonly count: number;
  private readonly clock: () => number;

  constructor(engine: Pick<NativeEngine, "leases" | "leaseClock">) {
    this.slots = new Int32Array(engine.leases());
    this.count = this.slots.length / 2;
    this.clock = engine.leaseClock;
  }

  /** Whether this node currently holds the lease in this slot. */
  holds(slot: number): boolean {
    if (slot < 0) return false;
    const until = Atomics.load(this.slots, slot);
    if (until === LEASE_FOREVER) return true;
    return until !== 0 && this.clock() < until;
  }

  /**
   * The number of entries after `applied` that another node may already know to be committed; at
   * most 0 if there are none. Call it after `holds`, whose atomic load orders this plain one.
   */
  missing(slot: number, applied: number): number {
    return ((this.slots[this.count + slot] as number) - applied) | 0;
  }
}
