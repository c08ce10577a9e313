/** The time of a shard at its leader: what commands and queries see, and what never goes back. */
import type { ReplicaContext } from "../machine/context.ts";
import type { NativeEngine } from "../native/engine-types.ts";

/** What the time comes from, and where commands find it. */
export interface ShardClockContext {
  readonly engine: Pick<NativeEngine, "groupTime" | "goOnFrom" | "timeOfDay">;
  readonly group: number;
  readonly time: ReplicaContext;
}

/** See the head of this file. */
export class ShardClock {
  private readonly context: ShardClockContext;
  /** Was the shard's time ahead of the system's clock when the engine was last asked for it? */
  private isAhead = false;

  constructor(context: ShardClockContext) {
    this.context = context;
  }

  /** The shard's time. The engine is only asked for it where the system's clock may be behind. */
  get shown(): number {
    const { engine, time } = this.context;
    const shown = engine.timeOfDay();
    return this.isAhead || shown < time.now ? this.now() : shown;
  }

  /** The same, which the next commands see as well. */
  now(): number {
    const { engine, group, time } = this.context;
    const now = engine.groupTime(group);
    this.isAhead = now > engine.timeOfDay();
    time.now = Math.max(time.now, now);
    return time.now;
  }

  /** Gives commands that came without an entry their time and chance. */
  tick(): void {
    const { engine, group, time } = this.context;
    time.begin(engine.groupTime(group));
  }

  /**
   * This node leads from now on: its commands see the group's time, whatever clock its earlier ones had.
   * `hasUnanswered`: an entry of those may have come to the engine after the election, and is committed yet.
   */
  lead(hasUnanswered: boolean): void {
    const { engine, group, time } = this.context;
    if (hasUnanswered) engine.goOnFrom(group, time.now);
    time.now = engine.groupTime(group);
  }
}
