/** The load that other processes report for the shards that this node leads. */
import { parseCount } from "../../admin/traffic/counts.ts";
import type { Role } from "../../base/roles.ts";
import { READ_LOAD_INTERVAL_MS } from "../../calls/read/read-load.ts";

/** The resolution of the times at which load counts. */
const SLOT_MS = 100;
/** The parts into which a report is divided. */
const PARTS = 10;

/** `loadPerQueryToMissingKey`, or `undefined` unless this node leads the shard and the role may read it. */
type MissingKeyLoad = (group: number, role: Role | undefined) => number | undefined;

/**
 * Spreads each report over as much time as it covers. Otherwise a statistics interval would get now
 * two reports and now none, and the shard would split at half its limit. Reports are untrusted.
 */
export class ReportedLoad {
  private readonly missingKeyLoad: MissingKeyLoad;
  /** The load of each group, by the slot in which it counts. */
  private readonly slots = new Map<number, Map<number, number>>();
  private takenAt = 0;

  constructor(missingKeyLoad: MissingKeyLoad) {
    this.missingKeyLoad = missingKeyLoad;
  }

  /** Takes a `ReadLoadReport`. */
  add({ spanMs, shards }: Readonly<Record<string, unknown>>, now: number, role?: Role): void {
    const partMs = Math.min(parseCount(spanMs), READ_LOAD_INTERVAL_MS.max) / PARTS;
    for (const shard of Array.isArray(shards) ? shards : []) {
      const [group = 0, load = 0, missing = 0] = [0, 1, 2].map((at) => parseCount(shard?.[at]));
      const missingKeyLoad = this.missingKeyLoad(group, role);
      if (missingKeyLoad === undefined) continue;
      const share = (load + missing * missingKeyLoad) / PARTS;
      for (let part = 0; part < PARTS; part++) {
        const slot = Math.floor((now + part * partMs) / SLOT_MS);
        const loads = this.slots.getOrInsertComputed(slot, () => new Map());
        loads.set(group, (loads.get(group) ?? 0) + share);
      }
    }
  }

  /** Removes and returns each group's load up to `now`. */
  take(now: number): ReadonlyMap<number, number> {
    const due = new Map<number, number>();
    for (const [slot, loads] of this.slots) {
      const [start, end] = [Math.max(slot * SLOT_MS, this.takenAt), (slot + 1) * SLOT_MS];
      if (end <= now) this.slots.delete(slot);
      else if (start >= now) continue;
      // A statistics interval may be shorter than a slot.
      const share = end <= now ? 1 : (now - start) / (end - start);
      for (const [group, load] of loads) {
        due.set(group, (due.get(group) ?? 0) + share * load);
        loads.set(group, (1 - share) * load);
      }
    }
    this.takenAt = now;
    return due;
  }
}
