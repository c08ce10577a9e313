/**
 * A group with a live, unpaused majority accepts commands again soon after any fault
 * (docs/internals/guarantees.md).
 */
import { FIRST_GROUP as DIRECTORY } from "../../../ts/cluster/placement/state.ts";
import type { SimulatedGroup } from "../group.ts";

/** The documented bound on failover time. */
export const OUTAGE_MS_MAX = 3_000;

/** Polls groups and tracks when each was last available. */
export class AvailabilityChecker {
  /** The longest outage with a live majority, in milliseconds. */
  longest = 0;
  private readonly last = new Map<SimulatedGroup, number>();

  poll(groups: readonly SimulatedGroup[], now: number, mayLackCode: (id: number) => boolean): void {
    // Applications cannot bind modules until the fleet and the directory have majorities.
    const canStart = groups.every(
      ({ id, majoritySince }) => id > DIRECTORY || majoritySince <= now,
    );
    for (const group of groups) {
      // A new voter's uptime does not count for the time before it became a voter.
      const lacksCode = group.boundVoters.length === 0 && (!canStart || mayLackCode(group.id));
      const isExcused = group.majoritySince > now || lacksCode;
      if (group.isServed || isExcused || !this.last.has(group)) this.last.set(group, now);
      const since = Math.max(this.last.get(group) ?? now, group.majoritySince);
      const outage = Math.round(now - since);
      this.longest = Math.max(this.longest, outage);
      if (outage > OUTAGE_MS_MAX) {
        throw new Error(
          `group ${group.id} has a live majority but is unavailable for ${outage} ms`,
        );
      }
    }
  }
}
