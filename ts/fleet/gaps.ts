/**
 * A *gap* is the part of a group's history that a recovery has given up: whatever came behind the log that it went on
 * with, in terms before its own. A log that ends in a gap may have committed entries of which the group has others now.
 */

/** Term and index of a log's last entry. */
export interface LogEnd {
  readonly lastTerm: number;
  readonly lastIndex: number;
}

/** Behind that end, up to a term. */
export interface Gap extends LogEnd {
  readonly term: number;
}

/** By group. */
export type Gaps = readonly (readonly [group: number, gaps: readonly Gap[]])[];

/** Does one log end later than another, as votes compare them? */
export function isNewer(one: LogEnd, other: LogEnd): boolean {
  if (one.lastTerm !== other.lastTerm) return one.lastTerm > other.lastTerm;
  return one.lastIndex > other.lastIndex;
}

/** See the head of this file. */
export function endsIn(end: LogEnd, gap: Gap): boolean {
  return isNewer(end, gap) && end.lastTerm <= gap.term;
}
