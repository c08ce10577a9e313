/** Tracks the changes to a range while it is being copied. */
import type { Entry } from "./hash-trie.ts";

/** This many stale records are tolerated without compaction. */
const STALE_RECORDS_SLACK = 1024;

/**
 * The entries changed since a transfer began, in version order.
 *
 * An entry that changes again leaves a stale record, recognizable by its old version. The log is
 * compacted when more than half is stale, so its size stays within twice the changed keys.
 */
export class ChangeLog {
  /** Entries with a higher version are in the log. */
  readonly since: number;
  private versions: number[] = [];
  private entries: Entry[] = [];
  private distinct = 0;
  /** The number of logged entries that are currently tombstones. */
  tombstoneCount = 0;

  constructor(since: number) {
    this.since = since;
  }

  /** Records a change. `before` is the entry's previous version. */
  record(entry: Entry, before: number): void {
    if (before <= this.since) this.distinct++;
    this.versions.push(entry.version);
    this.entries.push(entry);
    if (this.versions.length > 2 * this.distinct + STALE_RECORDS_SLACK) this.compact();
  }

  /** An upper bound on the number of entries with a version above `after`. */
  countAfter(after: number): number {
    return Math.min(this.versions.length - this.firstAbove(after), this.distinct);
  }

  /** Visits entries with a version above `after`, in order, until `visit` returns `false`. */
  walk(after: number, visit: (entry: Entry) => boolean): void {
    for (let at = this.firstAbove(after); at < this.versions.length; at++) {
      const entry = this.entries[at] as Entry;
      if (entry.version === this.versions[at] && !visit(entry)) return;
    }
  }

  /** The tombstones among the changed entries. */
  tombstones(): Entry[] {
    const found: Entry[] = [];
    this.walk(this.since, (entry) => {
      if (entry.value === undefined) found.push(entry);
      return true;
    });
    return found;
  }

  private firstAbove(after: number): number {
    let low = 0;
    let high = this.versions.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.versions[middle] as number) > after) high = middle;
      else low = middle + 1;
    }
    return low;
  }

  private compact(): void {
    const entries: Entry[] = [];
    this.walk(this.since, (entry) => {
      entries.push(entry);
      return true;
    });
    this.entries = entries;
    this.versions = entries.map(({ version }) => version);
  }
}
