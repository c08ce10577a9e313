/** What removed groups leave in the engine: now and then the state of the fleet takes its place. */
import { FLEET_GROUP, type FleetState } from "../fleet/state.ts";
import { GROUPS_LEFT_OVER_MAX } from "../limits.ts";
import type { NativeEngine } from "../native/engine.ts";

/** See the head of this file. */
export class LeftOver {
  private readonly engine: NativeEngine;
  /** How many groups have left something since. What a former process left goes with the first one. */
  private count = GROUPS_LEFT_OVER_MAX - 1;

  constructor(engine: NativeEngine) {
    this.engine = engine;
  }

  /** One more group has left something. */
  async add({ nextGroup, groups }: FleetState): Promise<void> {
    if (++this.count < GROUPS_LEFT_OVER_MAX) return;
    this.count = 0;
    const existing = [FLEET_GROUP, ...Array.from(groups.values(), ({ id }) => id)];
    await this.engine.forgetRemoved(nextGroup, existing);
  }
}
