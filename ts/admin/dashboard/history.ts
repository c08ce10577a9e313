/** The dashboard's time series. */
import {
  DASHBOARD_CELLS_MAX,
  DASHBOARD_CELLS_TOTAL_MAX,
  DASHBOARD_KEYSPACES_MAX,
} from "../../base/limits.ts";
import { fairQuota } from "./quota.ts";
import type { BoundaryChange, Rates, Sample } from "./types.ts";

/** Load samples retained: five minutes. */
export const DASHBOARD_SAMPLES_MAX = 300;
/** Split and merge markers retained: as many as fit in the load chart. */
export const DASHBOARD_MARKS_MAX = 300;

/** The shards of a keyspace, in order of hash values. */
export interface KeyspaceSample {
  readonly name: string;
  readonly shards: readonly {
    readonly start: number;
    /** Load and keys are `null` until they are reported. */
    readonly load: number | null;
    readonly keys: number | null;
  }[];
}

/** The boundaries of a keyspace with one shard. */
const SINGLE_SHARD: ReadonlySet<number> = new Set([0]);

/**
 * Keeps recent samples, and infers splits and merges from changes in shard boundaries. Samples,
 * keyspaces, cells and marks are all bounded.
 */
export class History {
  readonly samples: Sample[] = [];
  readonly marks: BoundaryChange[] = [];
  /** Each keyspace's shard boundaries in the previous sample. */
  private readonly boundaries = new Map<string, ReadonlySet<number>>();
  /** All keyspaces in the previous sample, including untracked ones. */
  private names: ReadonlySet<string> | undefined;

  /** Adds a sample, drops old data, and returns the new boundary changes. */
  add(at: number, rates: Rates, keyspaces: readonly KeyspaceSample[]): BoundaryChange[] {
    const tracked = keyspaces.slice(0, DASHBOARD_KEYSPACES_MAX);
    const fresh: BoundaryChange[] = [];
    for (const { name, shards } of tracked) {
      fresh.push(...this.changes(at, name, new Set(shards.map(({ start }) => start))));
    }
    const trackedNames = new Set(tracked.map(({ name }) => name));
    for (const name of this.boundaries.keys()) {
      if (!trackedNames.has(name)) this.boundaries.delete(name);
    }
    this.names = new Set(
      keyspaces.filter(({ shards }) => shards.length > 0).map(({ name }) => name),
    );
    const counts = tracked.map(({ shards }) => shards.length);
    const cellsMax = fairQuota(counts, DASHBOARD_CELLS_MAX, DASHBOARD_CELLS_TOTAL_MAX);
    // A keyspace may be called `__proto__`, which cannot be assigned.
    const cells = Object.fromEntries(
      tracked.map(({ name, shards }) => [name, cellsOf(shards, cellsMax)]),
    );
    this.samples.push({ at, rates, cells });
    if (this.samples.length > DASHBOARD_SAMPLES_MAX) this.samples.shift();
    this.marks.push(...fresh);
    const oldest = this.samples[0]?.at ?? at;
    const first = this.marks.findIndex((mark) => mark.at >= oldest);
    this.marks.splice(0, first < 0 ? this.marks.length : first);
    this.marks.splice(0, Math.max(0, this.marks.length - DASHBOARD_MARKS_MAX));
    return fresh;
  }

  private changes(at: number, keyspace: string, now: ReadonlySet<number>): BoundaryChange[] {
    if (now.size === 0) return [];
    // A new keyspace started with one shard. The first sample has nothing to compare with.
    const before =
      this.boundaries.get(keyspace) ?? (this.names?.has(keyspace) === false ? SINGLE_SHARD : now);
    this.boundaries.set(keyspace, now);
    const changes: BoundaryChange[] = [];
    for (const hash of now) {
      if (!before.has(hash)) changes.push({ at, kind: "split", keyspace, hash });
    }
    for (const hash of before) {
      if (!now.has(hash)) changes.push({ at, kind: "merge", keyspace, hash });
    }
    return changes;
  }
}

/** Aggregates adjacent shards into one cell if there are too many. */
function cellsOf(shards: KeyspaceSample["shards"], cellsMax: number): (number | null)[] {
  const width = Math.max(1, Math.ceil(shards.length / cellsMax));
  const cells: (number | null)[] = [];
  for (let first = 0; first < shards.length; first += width) {
    const some = shards.slice(first, first + width);
    const together = (of: "load" | "keys") => total(some.map((one) => one[of]));
    cells.push(some[0]?.start ?? 0, together("load"), together("keys"));
  }
  return cells;
}

/** The sum, or `null` if any term is unknown. */
export function total(parts: readonly (number | null)[]): number | null {
  let sum = 0;
  for (const part of parts) {
    if (part === null) return null;
    sum += part;
  }
  return sum;
}
