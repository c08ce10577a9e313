/** The rate limiting algorithms and module. */
import type { ValuePerKey } from "../../node/core-api.ts";
import { type LimitStanding, packStatus, type RawStatus, toStatus } from "./status.ts";

/** A number of points allowed per period. */
export interface Limit {
  /** The number of points, a whole number. */
  readonly points: number;
  /** The period in milliseconds. */
  readonly per: number;
  /**
   * - `"fixed window"` (default): the window starts with the first consumed point. Up to twice the
   *   limit can pass around a window boundary.
   * - `"sliding window"`: the previous window counts in proportion to its overlap with the last
   *   `per` milliseconds.
   * - `"token bucket"`: points refill at a constant rate and can all be consumed in a burst.
   */
  readonly algorithm?: "fixed window" | "sliding window" | "token bucket" | undefined;
}

/** One limit's state: its expiry time, then algorithm-specific numbers. */
type Count = [endsAt: number, ...others: number[]];

/** A key's counts, by algorithm and period. */
export type Counts = Record<string, Count>;

/** The argument of a command or query. */
export interface LimitCall {
  readonly points: number;
  readonly limits: readonly Limit[];
  /** The caller accepts a packed status. */
  readonly brief?: true;
}

/** The result of evaluating one limit. */
interface Evaluation {
  /** How many whole points are left. */
  readonly left: number;
  /** Whole milliseconds until the points are available. 0 or less means now. */
  readonly wait: number;
  /** When all points are available again if this call consumes none. */
  readonly endsAt: number;
  /** The count after consuming the points. */
  readonly next: Count;
}

/** Evaluates a limit against an unexpired count. */
type Algorithm = (limit: Limit, points: number, now: number, count?: Count) => Evaluation;

const fixedWindow: Algorithm = ({ points: capacity, per }, points, now, count) => {
  const endsAt = count?.[0] ?? now + per;
  const used = count?.[1] ?? 0;
  return {
    left: capacity - used,
    wait: used + points > capacity ? endsAt - now : 0,
    endsAt: count === undefined ? now : endsAt,
    next: [endsAt, used + points],
  };
};

const slidingWindow: Algorithm = ({ points: capacity, per }, points, now, count) => {
  let [, end = now + per, last = 0, used = 0] = count ?? [now];
  if (now >= end) [end, last, used] = [end + per, used, 0];
  const room = capacity - points;
  let wait = 0;
  // This window's usage decays during the next, as the previous window's does now.
  if (used > room) wait = end + per - Math.floor((room * per) / used) - now;
  else if (last > 0) wait = end - Math.floor(((room - used) * per) / last) - now;
  return {
    left: capacity - used - Math.ceil((last * (end - now)) / per),
    wait,
    endsAt: used > 0 ? end + per : last > 0 ? end : now,
    next: [end + per, end, last, used + points],
  };
};

/** Floating-point tolerance, as a fraction of a point or a millisecond, whichever is smaller. */
const EPSILON = 1e-3;

const tokenBucket: Algorithm = ({ points: capacity, per }, points, now, count) => {
  const [endsAt, at = now, before = 0] = count ?? [now];
  const msPerPoint = per / capacity;
  const used = Math.max(0, before - (now - at) / msPerPoint);
  const left = capacity - used + Math.min(EPSILON, EPSILON / msPerPoint);
  // A count written under a larger limit still expires at that limit's refill rate.
  return {
    left: Math.floor(left),
    wait: Math.min(Math.ceil((points - left) * msPerPoint), endsAt - now),
    endsAt: Math.min(now + Math.ceil(used * msPerPoint), endsAt),
    next: [now + Math.ceil((used + points) * msPerPoint), now, used + points],
  };
};

const ALGORITHMS = {
  "fixed window": fixedWindow,
  "sliding window": slidingWindow,
  "token bucket": tokenBucket,
} as const satisfies Record<string, Algorithm>;

/** The valid values of `Limit.algorithm`. */
export const ALGORITHM_NAMES: readonly string[] = Object.keys(ALGORITHMS);

/** Interned count names: a lookup with a fresh string costs more than evaluating the limit. */
const names: Record<keyof typeof ALGORITHMS, Map<number, string>> = {
  "fixed window": new Map(),
  "sliding window": new Map(),
  "token bucket": new Map(),
};
const NAMES_MAX = 256;

/** The name of a limit's count. It omits `points`, so changing them keeps the count. */
export function countName({ algorithm = "fixed window", per }: Limit): string {
  const known = names[algorithm];
  let name = known.get(per);
  if (name === undefined) {
    if (known.size === NAMES_MAX) known.clear();
    name = `${algorithm} ${per}`;
    known.set(per, name);
  }
  return name;
}

/** Evaluates all limits. If `consumes` is set and all allow the call, updates `counts`. */
export function evaluateLimits(
  counts: Counts,
  { points, limits }: LimitCall,
  now: number,
  consumes: boolean,
): RawStatus {
  const next = new Array<Count>(limits.length);
  let left = Number.POSITIVE_INFINITY;
  let retryAfter = 0;
  let resetAt = 0;
  let resetAfter = 0;
  // `for...of` is slow on frozen arrays in V8.
  for (let at = 0; at < limits.length; at++) {
    const limit = limits[at] as Limit;
    const count = counts[countName(limit)];
    const isOver = count === undefined || count[0] <= now;
    const algorithm = ALGORITHMS[limit.algorithm ?? "fixed window"];
    const found = algorithm(limit, points, now, isOver ? undefined : count);
    next[at] = found.next;
    left = Math.min(left, found.left);
    retryAfter = Math.max(retryAfter, found.wait);
    resetAt = Math.max(resetAt, found.endsAt);
    resetAfter = Math.max(resetAfter, found.next[0]);
  }
  if (!consumes || retryAfter > 0) return { remaining: Math.max(0, left), retryAfter, resetAt };
  for (let at = 0; at < next.length; at++) put(counts, limits[at] as Limit, next[at] as Count);
  return { remaining: Math.max(0, left - points), retryAfter, resetAt: resetAfter };
}

/**
 * Updates a count in place. A new array would survive long enough to become old-generation garbage.
 */
function put(counts: Counts, limit: Limit, next: Count): void {
  const name = countName(limit);
  const count = counts[name];
  if (count === undefined) counts[name] = next.slice() as Count;
  else for (let at = 0; at < next.length; at++) count[at] = next[at] as number;
}

/**
 * Removes counts that expired by `endedBy` and returns the latest remaining expiry time, or 0.
 * Unexpired counts of other limits stay, because another application version may use them.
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

/**
 * The rate limiter module. Every call carries its limits, so each process applies its own while a
 * deployment changes them.
 */
export const limitModule: ValuePerKey<
  Counts,
  string,
  LimitCall | "reset",
  LimitStanding | string | null,
  LimitCall,
  LimitStanding
> = {
  kind: "limits",
  builtInVersion: 1,
  copies: false,
  command: (counts = {}, _size, _key, call, context) => {
    if (call === "reset") return [null, 1, undefined, 0];
    const raw = evaluateLimits(counts, call, context.now, true);
    const status = call.brief ? packStatus(raw) : toStatus(raw);
    const isTaken = raw.retryAfter === 0;
    const endsAt = prune(counts, isTaken ? context.now : 0);
    // No points are consumed, so there is nothing to store.
    if (endsAt === 0) return [status, 1, undefined, 0];
    context.endsAt = endsAt;
    context.unchanged = !isTaken;
    return [status, 1, counts, 1];
  },
  query: (counts, _size, _key, call, { now }) => [
    toStatus(evaluateLimits(counts, call, now, false)),
    1,
  ],
};
