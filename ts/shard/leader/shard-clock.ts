/** A shard's clock on its leader. */

import type { NativeEngine } from "../../replica/addon/engine-types.ts";
import type { ReplicaContext } from "../../replica/machine/context.ts";

/** The time sources, and the context from which commands read the time. */
export interface ShardClockContext {
  readonly engine: Pick<NativeEngine, "groupTime" | "resumeTimeFrom" | "timeOfDay">;
  readonly group: number;
  readonly time: ReplicaContext;
  /** Whether followers or clients may hold read leases. */
  readonly mayGrantLeases: () => boolean;
}

/** The monotonic time that commands and queries see. */
export class ShardClock {
  private readonly context: ShardClockContext;
  /** Whether the shard's time was ahead of the system clock at the last reading. */
  private isAhead = false;
  /** Whether read leases may ever have been granted. The shard's time stays below their horizons. */
  private hasLeases = false;

  constructor(context: ShardClockContext) {
    this.context = context;
  }

  /** The time for queries. Reads the group's time only if the system clock may differ. */
  get queryTime(): number {
    if (this.noticeLeases()) return this.now();
    const { engine, time } = this.context;
    const queryTime = engine.timeOfDay();
    return this.isAhead || queryTime < time.now ? this.now() : queryTime;
  }

  /** Records whether read leases may be granted now, and returns whether that was ever so. */
  noticeLeases(): boolean {
    this.hasLeases ||= this.context.mayGrantLeases();
    return this.hasLeases;
  }

  /** Reads the group's time and makes it visible to the next commands. */
  now(): number {
    const { engine, group, time } = this.context;
    const now = engine.groupTime(group);
    this.isAhead = now > engine.timeOfDay();
    time.now = Math.max(time.now, now);
    return time.now;
  }

  /** Refreshes time and randomness for commands that do not come from a forwarded entry. */
  tick(): void {
    const { engine, group, time } = this.context;
    time.begin(engine.groupTime(group));
  }

  /**
   * Adopts the group's time on election. With `hasUnanswered`, a proposal from an earlier Raft term
   * may still be committed in this one, so the clock must not fall below that proposal's time.
   */
  lead(hasUnanswered: boolean): void {
    const { engine, group, time } = this.context;
    if (hasUnanswered) engine.resumeTimeFrom(group, time.now);
    time.now = engine.groupTime(group);
  }
}
