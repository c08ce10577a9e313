/** How long a change that relieved a member is protected from being undone. */

import type { Shard } from "./cluster-load.ts";

/** Intervals for which a change that relieved a member is not undone. */
export const HOLD_INTERVALS = 20;
/** Doubling stops at this many intervals: about 20 minutes by default. */
const HOLD_INTERVALS_MAX: number = 64 * HOLD_INTERVALS;
/** A change that is needed again within this many times its hold gets twice the hold. */
const RELAPSE_HOLDS = 10;
/** The hold of a change that was needed for the third time in a row. */
const RELAPSED_INTERVALS: number = 4 * HOLD_INTERVALS;

/** Whether a shard must stay as it is, because load has split or moved it recently. */
export type IsHeld = (shard: Shard) => boolean;

/**
 * Whether a shard has needed relief again each time that it was undone. Its machine is then
 * saturated because the leaders are apart, which is no reason to bring them together.
 */
export type HasRelapsed = (shard: Shard) => boolean;

/**
 * Keeps a relieving change in place for a while, by the name of a shard or member. Load that comes and goes, or that
 * follows the leader, doubles the hold each time, so the changes that it causes die down.
 */
export class Holds {
  private readonly holds = new Map<string, { readonly since: number; readonly length: number }>();
  private prunedAt = 0;

  has(shard: string, now: number): boolean {
    const hold = this.holds.get(shard);
    return hold !== undefined && now <= hold.since + hold.length;
  }

  hasRelapsed(shard: string): boolean {
    return (this.holds.get(shard)?.length ?? 0) >= RELAPSED_INTERVALS;
  }

  add(shard: string, now: number): void {
    if (this.prunedAt !== now) this.prune(now);
    // Splitting a shard again while it is held is part of the same change.
    const factor = this.has(shard, now) ? 1 : 2;
    const before = this.holds.get(shard)?.length;
    const length = before ? Math.min(factor * before, HOLD_INTERVALS_MAX) : HOLD_INTERVALS;
    this.holds.set(shard, { since: now, length });
  }

  private prune(now: number): void {
    this.prunedAt = now;
    for (const [name, { since, length }] of this.holds)
      if (now >= since + RELAPSE_HOLDS * length) this.holds.delete(name);
  }
}
