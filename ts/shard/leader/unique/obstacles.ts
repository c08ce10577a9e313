/** What a leader knows about values with an obstacle on an indexed path. */
import type { IndexSet } from "../../../base/indexes/definition.ts";
import { TermReader } from "../../../base/indexes/terms.ts";
import type { HashRange } from "../../protocol/status.ts";

/**
 * Replicas have no entry for such a value (see `TermReader.findObstacle`), so only a scan finds it.
 * Commands cannot store one, so hashes that were scanned and found *clear* are not scanned again.
 * An instance is valid for one set of indexes, one leadership and one range.
 */
export class Obstacles {
  /** By number, the indexes that have paths. */
  readonly readers = new Map<number, TermReader>();
  /** By index, in ascending order. `null` once a restore has brought such a value. */
  private clear: Map<number, HashRange[]> | null = new Map();

  constructor({ indexes }: IndexSet) {
    for (const index of indexes) {
      const reader = new TermReader(index);
      if (reader.hasPaths) this.readers.set(index.number, reader);
    }
  }

  /** Reports a value that is about to be stored although it may have an obstacle. */
  admit(value: unknown): void {
    for (const reader of this.readers.values())
      if (reader.findObstacle(value) !== null) this.clear = null;
  }

  /** The first hash from `from` on that is not known to be clear. */
  skipClear(index: number, from: number): number {
    const ranges = this.clear?.get(index);
    return ranges?.find(({ start, end }) => start <= from && from < end)?.end ?? from;
  }

  /** Records a range without obstacles, and merges it with those that it touches. */
  markClear(index: number, range: HashRange): void {
    const known = this.clear?.get(index) ?? [];
    const before = known.filter(({ end }) => end < range.start);
    const after = known.filter(({ start }) => start > range.end);
    const touched = known.slice(before.length, known.length - after.length);
    const start = Math.min(range.start, touched[0]?.start ?? range.start);
    const end = Math.max(range.end, touched.at(-1)?.end ?? range.end);
    this.clear?.set(index, [...before, { start, end }, ...after]);
  }
}
