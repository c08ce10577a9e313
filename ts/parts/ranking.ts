/**
 * Members in the order of their scores, as data that a keyspace can keep: a tree in a `Map`.
 *
 * A change touches the members on one way through the tree, some 20 of a hundred thousand, and only these are
 * written. Each knows how many stand below it, by which a place is found as quickly. The tree stays flat
 * because a member stands above those with a lower weight, and weights are drawn by lot.
 */

/** A member and what stands below it; `null`: nobody. */
type Entry = readonly [
  score: number,
  weight: number,
  /** How many members there are, with itself. */
  count: number,
  /** Those with better places, by the one that stands above them. */
  better: string | null,
  worse: string | null,
];

/** See the head of this file. */
export interface Ranking {
  /** Who stands above all others. */
  top: string | null;
  /**
   * Each member's entry as a text. Of a large `Map` that is written what may have changed, and that is so of
   * every object that was read, but of texts only where another one was put in.
   */
  readonly entries: Map<string, string>;
}

/** A member with its place, which begins at 1. */
export interface Place {
  readonly member: string;
  readonly score: number;
  readonly rank: number;
}

type Entries = Ranking["entries"];

/** Puts a member in that is not there yet. */
export function insert(ranking: Ranking, member: string, score: number, weight: number): void {
  const { entries } = ranking;
  const put = (root: string | null): string => {
    const entry = find(entries, root);
    if (root === null || entry === undefined || weight > entry[1]) {
      link(entries, member, [score, weight], ...split(entries, root, member, score));
      return member;
    }
    const [, , count, better, worse] = entry;
    const isBetter = isBefore(member, score, root, entry[0]);
    if (isBetter) link(entries, root, entry, put(better), worse, count + 1);
    else link(entries, root, entry, better, put(worse), count + 1);
    return root;
  };
  ranking.top = put(ranking.top);
}

/** Takes a member out; whether it was there. */
export function remove(ranking: Ranking, member: string): boolean {
  const { entries } = ranking;
  const removed = find(entries, member);
  if (removed === undefined) return false;
  const [score, , , ...below] = removed;
  const take = (root: string | null): string | null => {
    const entry = find(entries, root);
    if (root === null || entry === undefined || root === member) return join(entries, ...below);
    const [, , count, better, worse] = entry;
    const isBetter = isBefore(member, score, root, entry[0]);
    if (isBetter) link(entries, root, entry, take(better), worse, count - 1);
    else link(entries, root, entry, better, take(worse), count - 1);
    return root;
  };
  ranking.top = take(ranking.top);
  entries.delete(member);
  return true;
}

/** The score of a member. */
export function scoreOf({ entries }: Ranking, member: string): number | undefined {
  return find(entries, member)?.[0];
}

/** The place of a member, from 1; `null` if it is not there. */
export function rankOf({ top, entries }: Ranking, member: string): number | null {
  const own = find(entries, member);
  if (own === undefined) return null;
  const [score, , , ownBetter] = own;
  let rank = 1 + countOf(entries, ownBetter);
  let root = top;
  while (root !== member) {
    const entry = find(entries, root);
    if (root === null || entry === undefined) return null;
    const [itsScore, , , better, worse] = entry;
    const isBetter = isBefore(member, score, root, itsScore);
    if (!isBetter) rank += countOf(entries, better) + 1;
    root = isBetter ? better : worse;
  }
  return rank;
}

/** The members from one place to another, both included. */
export function places({ top, entries }: Ranking, from: number, to: number): Place[] {
  const found: Place[] = [];
  const visit = (root: string | null, before: number) => {
    const entry = find(entries, root);
    if (root === null || entry === undefined) return;
    const [score, , , better, worse] = entry;
    const rank = before + countOf(entries, better) + 1;
    if (from < rank) visit(better, before);
    if (from <= rank && rank <= to) found.push({ member: root, score, rank });
    if (rank < to) visit(worse, rank);
  };
  visit(top, 0);
  return found;
}

/** Higher scores come first, and equal ones in the order of the names. */
function isBefore(member: string, score: number, other: string, itsScore: number): boolean {
  return score === itsScore ? member < other : score > itsScore;
}

function find(entries: Entries, member: string | null): Entry | undefined {
  const text = member === null ? undefined : entries.get(member);
  return text === undefined ? undefined : JSON.parse(text);
}

function countOf(entries: Entries, member: string | null): number {
  return find(entries, member)?.[2] ?? 0;
}

function link(
  entries: Entries,
  member: string,
  [score, weight]: readonly [score: number, weight: number, ...unknown[]],
  better: string | null,
  worse: string | null,
  count: number = countOf(entries, better) + countOf(entries, worse) + 1,
): void {
  entries.set(member, JSON.stringify([score, weight, count, better, worse] satisfies Entry));
}

/** Parts what stands below `root` into those with better places than a member, and those with worse ones. */
function split(
  entries: Entries,
  root: string | null,
  member: string,
  score: number,
): [better: string | null, worse: string | null] {
  const entry = find(entries, root);
  if (root === null || entry === undefined) return [null, null];
  const [itsScore, , , better, worse] = entry;
  if (isBefore(member, score, root, itsScore)) {
    const [before, after] = split(entries, better, member, score);
    link(entries, root, entry, after, worse);
    return [before, root];
  }
  const [before, after] = split(entries, worse, member, score);
  link(entries, root, entry, better, before);
  return [root, after];
}

/** Makes one tree of two; all of the first have better places. */
function join(entries: Entries, first: string | null, second: string | null): string | null {
  const [one, other] = [find(entries, first), find(entries, second)];
  if (first === null || one === undefined) return second;
  if (second === null || other === undefined) return first;
  if (one[1] > other[1]) {
    link(entries, first, one, one[3], join(entries, one[4], second));
    return first;
  }
  link(entries, second, other, join(entries, first, other[3]), other[4]);
  return second;
}
