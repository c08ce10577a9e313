/** Deferred removal of dropped entries from the key index. */
import { type KeyIndex, unlink } from "../protocol/entry.ts";
import type { HashTrie } from "./hash-trie.ts";

/**
 * Unlinks dropped entries incrementally: 100,000 at once would block for tens of milliseconds.
 *
 * This is not replicated state. `findEntry` never returns a dropped entry, because its shard no
 * longer owns it. To preserve that, a shard calls `clearAll` before it receives a range.
 */
export class DroppedEntries {
  private readonly index: KeyIndex;
  private readonly tables: { table: HashTrie; cursor: number }[] = [];

  constructor(index: KeyIndex) {
    this.index = index;
  }

  get isEmpty(): boolean {
    return this.tables.length === 0;
  }

  /** Queues a table, which must no longer change. */
  add(table: HashTrie): void {
    if (table.count > 0) this.tables.push({ table, cursor: 0 });
  }

  /** Clears about `limit` entries of a table. */
  clear(limit: number): void {
    const first = this.tables[0];
    if (first === undefined) return;
    const { entries, next } = first.table.page(first.cursor, Number.POSITIVE_INFINITY, limit);
    for (const entry of entries) unlink(this.index, entry);
    first.cursor = next;
    if (next === Number.POSITIVE_INFINITY) this.tables.shift();
  }

  clearAll(): void {
    while (!this.isEmpty) this.clear(Number.POSITIVE_INFINITY);
  }
}
