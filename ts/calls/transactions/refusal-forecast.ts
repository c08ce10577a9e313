/** Remembers which shards have lately refused transactions in the batches on a hot key. */
import { type Slot, slotOf } from "./key-batcher.ts";
import type { PlannedKey } from "./plan.ts";

/** The hot keys that a node remembers. */
const KEYS_MAX = 1_024;
/** The batches in a row without a refusal after which none is expected. */
const QUIET_BATCHES_MAX = 4;
/** The size from which repeating a batch costs several times as much as one more log round. */
const BURST_MEMBERS_MIN = 256;

interface Forecast {
  readonly groups: Set<number>;
  /** The transactions in the key's batches so far. */
  members: number;
  quietBatches: number;
}

/**
 * It only chooses the order of a batch's requests. A wrong forecast costs time and nothing else.
 * Without it, 60 callers on four shards take about 50 % more CPU time if every second call is refused.
 */
export class RefusalForecast {
  /** The least recently used key is first. */
  private readonly byKey = new Map<Slot, Forecast>();

  /** The groups that are expected to refuse members of a batch on these keys. */
  groupsFor(keys: readonly PlannedKey[]): Set<number> {
    const { byKey } = this;
    const groups = new Set<number>();
    for (const key of keys) for (const it of byKey.get(slotOf(key))?.groups ?? []) groups.add(it);
    return groups;
  }

  /**
   * Whether a batch is large, and larger than all earlier ones on its hot keys together. Those then
   * say little about it, and its repetition would not be spread over them. Without this rule, a
   * sell-out on four shards attempts every transaction twice, and takes 40 % longer.
   */
  isBurst(hotKeys: readonly PlannedKey[], members: number): boolean {
    const isLarger = (key: PlannedKey) => members > (this.byKey.get(slotOf(key))?.members ?? 0);
    return members >= BURST_MEMBERS_MIN && hotKeys.every(isLarger);
  }

  /** Records a finished batch, and the groups, if any, that refused some of its members. */
  record(hotKeys: readonly PlannedKey[], members: number, groups: ReadonlySet<number>): void {
    const { byKey } = this;
    for (const slot of hotKeys.map((key) => slotOf(key))) {
      const forecast = byKey.get(slot) ?? { groups: new Set(), members: 0, quietBatches: 0 };
      byKey.delete(slot);
      byKey.set(slot, forecast);
      forecast.members += members;
      forecast.quietBatches = groups.size > 0 ? 0 : forecast.quietBatches + 1;
      if (forecast.quietBatches === QUIET_BATCHES_MAX) forecast.groups.clear();
      for (const group of groups) forecast.groups.add(group);
    }
    for (const oldest of byKey.keys()) {
      if (byKey.size <= KEYS_MAX) return;
      byKey.delete(oldest);
    }
  }
}
