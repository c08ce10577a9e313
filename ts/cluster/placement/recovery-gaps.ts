/** Recovery gaps: the parts of a group's history that a forced recovery discarded. */

/** Term and index of a log's last entry. */
export interface LogEnd {
  readonly lastTerm: number;
  readonly lastIndex: number;
}

/** Everything after the end of the log that a recovery continued from, up to `term`. */
export interface Gap extends LogEnd {
  readonly term: number;
}

/** Gaps by group id. */
export type Gaps = readonly (readonly [group: number, gaps: readonly Gap[]])[];

/** Whether one log is more up to date than another, by Raft's election rule. */
export function isNewer(one: LogEnd, other: LogEnd): boolean {
  if (one.lastTerm !== other.lastTerm) return one.lastTerm > other.lastTerm;
  return one.lastIndex > other.lastIndex;
}

/**
 * Whether a log ends in a gap. It may then hold committed entries that the group has overwritten.
 */
export function endsInGap(end: LogEnd, gap: Gap): boolean {
  return isNewer(end, gap) && end.lastTerm <= gap.term;
}
