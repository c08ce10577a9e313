/** The tally of a range that is being copied. */
import type { TallyImage } from "../protocol/status.ts";
import type { Entry, HashTrie } from "./hash-trie.ts";
import { Tally } from "./tally.ts";

/**
 * Tallies a changing range incrementally: 100,000 entries at once would block for tens of
 * milliseconds.
 *
 * Invariant: the tally reflects exactly the current entries with a hash below `counted`. The final
 * result therefore does not depend on when a replica did the counting.
 */
export class RangeTally {
  private readonly table: HashTrie;
  private readonly end: number;
  private readonly tally: Tally;
  private counted: number;

  /** Covers hashes in [start, end). `known` is a complete tally from a snapshot. */
  constructor(table: HashTrie, start: number, end: number, known?: TallyImage) {
    this.table = table;
    this.end = end;
    this.tally = new Tally(known);
    this.counted = known === undefined ? start : end;
  }

  get isComplete(): boolean {
    return this.counted === this.end;
  }

  /** Must be called after an entry in the range gets a value. */
  add(entry: Entry): void {
    if (entry.hash < this.counted) this.tally.add(entry);
  }

  /** Must be called before an entry in the range changes or is deleted. */
  remove(entry: Entry): void {
    if (entry.hash < this.counted) this.tally.remove(entry);
  }

  /** Counts about `limit` more entries. */
  count(limit: number): void {
    const { entries, next } = this.table.page(this.counted, this.end, limit);
    for (const entry of entries) if (entry.value !== undefined) this.tally.add(entry);
    this.counted = next;
  }

  /** Counts the remaining entries and returns the tally. */
  complete(): Tally {
    if (!this.isComplete) this.count(Number.POSITIVE_INFINITY);
    return this.tally;
  }
}
