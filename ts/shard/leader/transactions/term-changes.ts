/** Follows unique terms through the transactions of a batch, to find those that duplicate one. */
import { type Key, type KeyIdentity, keyIdentity } from "../../../base/codec/key.ts";
import type {
  Duplicate,
  TermChange,
  TermInsertion,
  UniqueTerm,
} from "../../protocol/unique-terms.ts";
import type { UniqueTerms } from "../unique/unique-terms.ts";
import type { Savepoint, StagedKey } from "./staged-key.ts";

/**
 * What a transaction has done to a key's terms, or `null` if it found and left the committed ones.
 * Keeping an uncommitted term counts, because the transaction that gave it may be refused.
 */
export function termChangeOf(
  unique: Pick<UniqueTerms, "insertionsOf" | "keyspace">,
  { cached, terms }: StagedKey,
  { terms: before = [] }: Savepoint,
  place: number,
): TermChange | null {
  if (terms === null) return null;
  const { committed, staged } = terms;
  const isCommitted = (own: readonly UniqueTerm[]) =>
    own.length === committed.length && own.every((term, at) => term === committed[at]);
  if (isCommitted(before) && isCommitted(staged)) return null;
  const after = unique.insertionsOf(cached, [], staged);
  return { place, keyspace: unique.keyspace, key: cached.key as Key, before, after };
}

/** The holders of one keyspace's terms. */
class Holdings {
  readonly byKey = new Map<KeyIdentity, readonly UniqueTerm[]>();
  private readonly counts = new Map<UniqueTerm, number>();

  count(term: UniqueTerm): number {
    return this.counts.get(term) ?? 0;
  }

  add(term: UniqueTerm, holders: number): void {
    this.counts.set(term, this.count(term) + holders);
  }

  /** Replaces a key's terms, and returns the previous ones. */
  assign(key: Key, terms: readonly UniqueTerm[]): readonly UniqueTerm[] {
    const previous = this.byKey.get(keyIdentity(key)) ?? [];
    for (const term of previous) this.add(term, -1);
    for (const term of terms) this.add(term, 1);
    this.byKey.set(keyIdentity(key), terms);
    return previous;
  }
}

/**
 * Applies the transactions in order, leaves out each that would duplicate a term, and returns those.
 * `taken` are the terms of keys without a change. The result is exact up to the first transaction
 * that the leaders kept although it is a duplicate, or undid although it is none.
 */
export function findDuplicates(
  changes: readonly TermChange[],
  taken: readonly TermInsertion[],
): Duplicate[] {
  const keyspaces = new Map<string, Holdings>();
  const holdingsOf = ({ keyspace }: Pick<TermInsertion, "keyspace">): Holdings => {
    const holdings = keyspaces.get(keyspace) ?? new Holdings();
    keyspaces.set(keyspace, holdings);
    return holdings;
  };
  for (const insertion of taken) holdingsOf(insertion).add(insertion.term, 1);
  const byPlace = new Map<number, TermChange[]>();
  for (const change of changes.toSorted((a, b) => a.place - b.place)) {
    const own = byPlace.get(change.place) ?? [];
    own.push(change);
    byPlace.set(change.place, own);
    const holdings = holdingsOf(change);
    if (!holdings.byKey.has(keyIdentity(change.key))) holdings.assign(change.key, change.before);
  }
  const duplicates: Duplicate[] = [];
  for (const [place, own] of byPlace) {
    const applied = own.map((change) => {
      const terms = change.after.map(({ term }) => term);
      return { change, previous: holdingsOf(change).assign(change.key, terms) };
    });
    const duplicate = applied
      .flatMap(({ change, previous }) => {
        const kept = new Set(previous);
        return change.after.filter(({ term }) => !kept.has(term));
      })
      .find((insertion) => holdingsOf(insertion).count(insertion.term) > 1);
    if (duplicate === undefined) continue;
    duplicates.push([place, duplicate]);
    for (const { change, previous } of applied) holdingsOf(change).assign(change.key, previous);
  }
  return duplicates;
}
