/**
 * What a limiter keeps of a key, and how limits judge it.
 *
 * Each limit counts for itself, by its algorithm and its time. The limits come with every call: those of
 * the process that asks count, also while a deployment changes them.
 */
import type { ValuePerKey } from "../index.ts";
import { briefly, type Figures, type LimitStanding, standingOf } from "./limit-standing.ts";

/** So many points within a time. */
export interface Limit {
  /** How many points may be taken: a whole number. */
  readonly points: number;
  /** Within how many milliseconds. */
  readonly per: number;
  /**
   * - `"fixed window"`, the default: the time begins with the first point taken. Up to twice as many can go
   *   through around the end of it.
   * - `"sliding window"`: of the time before the present one that part counts which is not yet `per` ago, as
   *   if it had been used evenly.
   * - `"token bucket"`: points come back one by one, evenly; all of them can be taken at once.
   */
  readonly algorithm?: "fixed window" | "sliding window" | "token bucket" | undefined;
}

/** Until when the count of one limit matters, and what else its algorithm needs. */
type Count = [endsAt: number, ...others: number[]];

/** The counts of a key, by algorithm and time. */
export type Counts = Record<string, Count>;

/** What is asked of a key. */
export interface LimitCall {
  readonly points: number;
  readonly limits: readonly Limit[];
  /** The caller takes the short form. Earlier releases neither say so nor give it. */
  readonly brief?: true;
}

/** What one limit finds. */
interface Finding {
  /** How many whole points are left. */
  readonly left: number;
  /** After how many whole milliseconds the points can be taken; 0 or less: now. */
  readonly wait: number;
  /** When all points are there again if these are not taken. */
  readonly endsAt: number;
  /** The count once they are. */
  readonly next: Count;
}

/** How a limit judges a count, which has not ended. */
type Algorithm = (limit: Limit, points: number, now: number, count?: Count) => Finding;

const fixedWindow: Algorithm = ({ points: all, per }, points, now, count) => {
  const endsAt = count?.[0] ?? now + per;
  const used = count?.[1] ?? 0;
  return {
    left: all - used,
    wait: used + points > all ? endsAt - now : 0,
    endsAt: count === undefined ? now : endsAt,
    next: [endsAt, used + points],
  };
};

const slidingWindow: Algorithm = ({ points: all, per }, points, now, count) => {
  let [, end = now + per, last = 0, used = 0] = count ?? [now];
  if (now >= end) [end, last, used] = [end + per, used, 0];
  const room = all - points;
  let wait = 0;
  // What was used in this window counts in the next one as that before does in this: less and less.
  if (used > room) wait = end + per - Math.floor((room * per) / used) - now;
  else if (last > 0) wait = end - Math.floor(((room - used) * per) / last) - now;
  return {
    left: all - used - Math.ceil((last * (end - now)) / per),
    wait,
    endsAt: used > 0 ? end + per : last > 0 ? end : now,
    next: [end + per, end, last, used + points],
  };
};

/** By so much sums of parts may be off: of a point or of a millisecond, whichever is less. */
const TINY = 1e-3;

const tokenBucket: Algorithm = ({ points: all, per }, points, now, count) => {
  const [endsAt, at = now, before = 0] = count ?? [now];
  const each = per / all;
  const used = Math.max(0, before - (now - at) / each);
  const left = all - used + Math.min(TINY, TINY / each);
  // A count that a larger limit has made ends by that one's pace.
  return {
    left: Math.floor(left),
    wait: Math.min(Math.ceil((points - left) * each), endsAt - now),
    endsAt: Math.min(now + Math.ceil(used * each), endsAt),
    next: [now + Math.ceil((used + points) * each), now, used + points],
  };
};

const ALGORITHMS = {
  "fixed window": fixedWindow,
  "sliding window": slidingWindow,
  "token bucket": tokenBucket,
} as const satisfies Record<string, Algorithm>;

/** What the algorithm of a limit can be. */
export const ALGORITHM_NAMES: readonly string[] = Object.keys(ALGORITHMS);

/** Names by algorithm and time: one that is made anew takes longer to look up than its limit to judge. */
const names: Record<keyof typeof ALGORITHMS, Map<number, string>> = {
  "fixed window": new Map(),
  "sliding window": new Map(),
  "token bucket": new Map(),
};
const NAMES_MAX = 256;

/** By what a limit finds its count again: that stays when only the number of points changes. */
export function nameOf({ algorithm = "fixed window", per }: Limit): string {
  const known = names[algorithm];
  let name = known.get(per);
  if (name === undefined) {
    if (known.size === NAMES_MAX) known.clear();
    name = `${algorithm} ${per}`;
    known.set(per, name);
  }
  return name;
}

/** How a key stands by all limits together. If `takes`, the points are taken of its counts, where all limits allow it. */
export function judge(
  counts: Counts,
  { points, limits }: LimitCall,
  now: number,
  takes: boolean,
): Figures {
  const next = new Array<Count>(limits.length);
  let left = Number.POSITIVE_INFINITY;
  let retryAfter = 0;
  let resetAt = 0;
  let resetAfter = 0;
  // They are frozen, and V8 has no quick `for of` for such.
  for (let at = 0; at < limits.length; at++) {
    const limit = limits[at] as Limit;
    const count = counts[nameOf(limit)];
    const isOver = count === undefined || count[0] <= now;
    const algorithm = ALGORITHMS[limit.algorithm ?? "fixed window"];
    const found = algorithm(limit, points, now, isOver ? undefined : count);
    next[at] = found.next;
    left = Math.min(left, found.left);
    retryAfter = Math.max(retryAfter, found.wait);
    resetAt = Math.max(resetAt, found.endsAt);
    resetAfter = Math.max(resetAfter, found.next[0]);
  }
  if (!takes || retryAfter > 0) return { remaining: Math.max(0, left), retryAfter, resetAt };
  for (let at = 0; at < next.length; at++) put(counts, limits[at] as Limit, next[at] as Count);
  return { remaining: Math.max(0, left - points), retryAfter, resetAt: resetAfter };
}

/** Writes over a limit's count: a new one would live until the key's next command, and grow old for V8. */
function put(counts: Counts, limit: Limit, next: Count): void {
  const name = nameOf(limit);
  const count = counts[name];
  if (count === undefined) counts[name] = next.slice() as Count;
  else for (let at = 0; at < next.length; at++) count[at] = next[at] as number;
}

/**
 * When the last count ends; 0: there is none. Those of other limits may count for processes of another version: they go
 * only if they have ended by a time.
 */
function prune(counts: Counts, endedBy: number): number {
  let endsAt = 0;
  for (const name of Object.keys(counts)) {
    const end = (counts[name] as Count)[0];
    if (end <= endedBy) delete counts[name];
    else endsAt = Math.max(endsAt, end);
  }
  return endsAt;
}

/** The code of a keyspace of limits. */
export const limitModule: ValuePerKey<
  Counts,
  string,
  LimitCall | "reset",
  LimitStanding | string | null,
  LimitCall,
  LimitStanding
> = {
  kind: "limits",
  copies: false,
  command: (counts = {}, _size, _key, call, context) => {
    if (call === "reset") return [null, 1, undefined, 0];
    const figures = judge(counts, call, context.now, true);
    const standing = call.brief ? briefly(figures) : standingOf(figures);
    const isTaken = figures.retryAfter === 0;
    const endsAt = prune(counts, isTaken ? context.now : 0);
    // Nothing is kept where nothing was taken.
    if (endsAt === 0) return [standing, 1, undefined, 0];
    context.endsAt = endsAt;
    context.unchanged = !isTaken;
    return [standing, 1, counts, 1];
  },
  query: (counts, _size, _key, call, { now }) => [standingOf(judge(counts, call, now, false)), 1],
};
