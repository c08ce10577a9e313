/** Point-in-time views of a legacy shard, for snapshots and checksums. */
import type { Entry, HashTrie } from "./hash-trie.ts";
import type { OpenView, ShardState } from "./state.ts";

/**
 * Visits each entry that existed at construction exactly once: during the scan, or just before the
 * entry changes. Several views may be open.
 *
 * An entry's `epoch` is the number of the newest view that has captured it. New entries start with
 * the latest number, so open views skip them. A newer view that reaches an entry first also passes
 * it to the older views, so one number suffices.
 */
export class StateView implements OpenView {
  readonly number: number;
  private readonly state: ShardState;
  private readonly visitor: (entry: Entry) => void;
  private readonly table: HashTrie;
  /** The hash to continue from, or `null` at the end. */
  private cursor: number | null = 0;

  constructor(state: ShardState, visitor: (entry: Entry) => void) {
    this.state = state;
    this.visitor = visitor;
    this.table = state.table;
    this.number = state.beginView(this);
  }

  take(entry: Entry): void {
    this.visitor(entry);
  }

  /** Visits entries until `isEnough` returns true. Returns `false` once the view is exhausted. */
  walk(isEnough: () => boolean): boolean {
    if (this.cursor === null) return false;
    const wasLast = this.table.walk(this.cursor, Number.POSITIVE_INFINITY, (entry) => {
      // On resuming, visited entries with the same hash are skipped by their epoch.
      this.cursor = entry.hash;
      if (isEnough()) return false;
      if (entry.epoch < this.number) this.state.captureInViews(entry, this.number);
      return true;
    });
    if (wasLast) this.cursor = null;
    return true;
  }

  close(): void {
    this.state.endView(this);
  }
}
