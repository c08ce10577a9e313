/** Point-in-time views of a legacy shard, for snapshots, checksums and backups. */
import type { ShardEntry } from "../protocol/entry.ts";
import type { HashTrie } from "./hash-trie.ts";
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
  private readonly visitor: (entry: ShardEntry) => void;
  private readonly sources: { readonly table: HashTrie; cursor: number }[];

  constructor(state: ShardState, visitor: (entry: ShardEntry) => void) {
    this.state = state;
    this.visitor = visitor;
    this.sources = [{ table: state.table, cursor: 0 }];
    this.number = state.beginView(this);
  }

  take(entry: ShardEntry): void {
    this.visitor(entry);
  }

  keep(cut: HashTrie): void {
    if (cut.count > 0) this.sources.push({ table: cut, cursor: 0 });
  }

  /** Visits entries until `isEnough` returns true. Returns `false` once the view is exhausted. */
  walk(isEnough: () => boolean): boolean {
    const source = this.sources[0];
    if (source === undefined) return false;
    const wasLast = source.table.walk(source.cursor, Number.POSITIVE_INFINITY, (entry) => {
      // On resuming, visited entries with the same hash are skipped by their epoch.
      source.cursor = entry.hash;
      if (isEnough()) return false;
      if (entry.epoch < this.number) this.state.captureInViews(entry, this.number);
      return true;
    });
    if (wasLast) this.sources.shift();
    return true;
  }

  close(): void {
    this.state.endView(this);
  }
}
