/** Remembers which shards have lately refused transactions in the batches on a hot key. */
import { type Slot, slotOf } from "./key-batcher.ts";
import type { PlannedKey } from "./plan.ts";

/** The hot keys that a node remembers. */
const KEYS_MAX = 1_024;
/** The batches in a row without a refusal after which none is expected. */
const QUIET_BATCHES_MAX = 4;

interface Forecast {
  readonly groups: Set<number>;
  quietBatches: number;
}

/** It only chooses the order of a batch's requests. A wrong forecast costs time and nothing else. */
export class RefusalForecast {
  /** The key with the oldest refusal is first. */
  private readonly byKey = new Map<Slot, Forecast>();

  /** The groups that are expected to refuse members of a batch on these keys. */
  groupsFor(keys: readonly PlannedKey[]): Set<number> {
    const { byKey } = this;
    const groups = new Set<number>();
    if (byKey.size === 0) return groups;
    for (const key of keys) for (const it of byKey.get(slotOf(key))?.groups ?? []) groups.add(it);
    return groups;
  }

  /** Records the groups, if any, that refused members of a finished batch. */
  record(hotKeys: readonly PlannedKey[], groups: ReadonlySet<number>): void {
    const { byKey } = this;
    for (const slot of hotKeys.map((key) => slotOf(key))) {
      const known = byKey.get(slot);
      if (groups.size > 0) {
        byKey.delete(slot);
        byKey.set(slot, {
          groups: new Set([...(known?.groups ?? []), ...groups]),
          quietBatches: 0,
        });
      } else if (known !== undefined && ++known.quietBatches >= QUIET_BATCHES_MAX)
        byKey.delete(slot);
    }
    for (const oldest of byKey.keys()) {
      if (byKey.size <= KEYS_MAX) return;
      byKey.delete(oldest);
    }
  }
}
