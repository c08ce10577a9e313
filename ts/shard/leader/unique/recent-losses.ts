/** When atomic writes last took unique terms from a shard's keys, and so may have moved them. */
import type { UniqueTerm } from "../../protocol/unique-terms.ts";

/** The terms in each of the two generations. A reader repeats a lookup that has outlasted both. */
const GENERATION_TERMS = 2_048;

/** Times are by `performance.now()`. For a term that it does not know, it assumes the latest time possible. */
export class RecentLosses {
  private young = new Map<UniqueTerm, number>();
  private old = new Map<UniqueTerm, number>();
  /** When each generation began. */
  private youngSince = 0;
  private oldSince = 0;

  add(terms: readonly UniqueTerm[]): void {
    if (terms.length === 0) return;
    const now = performance.now();
    if (this.young.size >= GENERATION_TERMS) {
      [this.old, this.oldSince] = [this.young, this.youngSince];
      [this.young, this.youngSince] = [new Map(), now];
    }
    for (const term of terms) this.young.set(term, now);
  }

  /** Records that any term may have been lost just now. */
  addAll(): void {
    this.young.clear();
    this.old.clear();
    this.youngSince = this.oldSince = performance.now();
  }

  /** For how long the term has certainly not been lost. */
  quietMs(term: UniqueTerm): number {
    return performance.now() - (this.young.get(term) ?? this.old.get(term) ?? this.oldSince);
  }
}
