/**
 * The rate and concurrency limits of a queue, which the head enforces when it leases jobs.
 *
 * A worker that reports a job asks for the next in the same command, and would win every free slot.
 * Workers that a limit holds back therefore wait in FIFO order. The order provides only fairness:
 * a waiter that does not use its turn, perhaps after a crash, is passed over.
 */
import { checkDuration, checkOptions, invalidOption } from "../../base/validation.ts";
import { leasedUntil } from "./active-totals.ts";
import type { Limiter, QueueLimits, QueueState } from "./state.ts";

/** Changes to a queue's limits. `null` removes a limit, and an omitted one stays as it is. */
export type LimitChanges = {
  readonly [Name in keyof QueueLimits]?: QueueLimits[Name] | null | undefined;
};

/** A worker's request for jobs. */
export interface LeaseRequest {
  readonly worker: string;
  readonly want: number;
  /** Whether the worker has just freed slots. */
  readonly isRefill: boolean;
  readonly isClosing: boolean;
}

/** The place that all workers share that wait without a name, because they saw no limit. */
export const UNNAMED = "";

/** A rate's duration is tracked in this many periods, which costs up to 2% of the rate. */
const PERIODS = 50;
/** For this long after a waiter was served, workers refill their slots out of turn. */
const REFILL_MS = 100;
/** The time that each of the first few waiters has to use its turn. */
const OFFER_MS = 250;
const OFFERS_MAX = 4;
const WAITERS_MAX = 1_000;
/** A waiter is notified of changes. It checks at this interval in case a notification is lost. */
const CHECK_MS = 1_000;

/** Validates and copies changes. @throws `INVALID_OPTION` */
export function checkLimits(changes: LimitChanges): LimitChanges {
  checkOptions(changes, ["concurrency", "rate"], "limit");
  const { concurrency, rate } = changes;
  if (concurrency !== undefined && concurrency !== null) checkCount("concurrency", concurrency);
  if (rate === undefined || rate === null) return { concurrency, rate };
  if (typeof rate !== "object") {
    throw invalidOption("The rate", rate, "an object, such as { max: 10, duration: 1000 }");
  }
  checkOptions(rate, ["max", "duration"], "option of the rate");
  const max = checkCount("max of the rate", rate.max);
  return {
    concurrency,
    rate: { max, duration: checkDuration("duration of the rate", rate.duration) },
  };
}

function checkCount(name: string, count: number): number {
  if (Number.isSafeInteger(count) && count >= 1) return count;
  throw invalidOption(`The ${name}`, count, "a whole number from 1");
}

/** Changes the limits, and returns them. Jobs that have started count against the new ones. */
export function setLimits(state: QueueState, changes: LimitChanges, now: number): QueueLimits {
  const before = state.limiter?.limits ?? {};
  const { concurrency = before.concurrency, rate = before.rate } = checkLimits(changes);
  const limits = { ...(concurrency && { concurrency }), ...(rate && { rate }) };
  const use = state.limiter ?? { starts: [], waiters: [], servedAt: 0, at: now };
  state.limiter = concurrency || rate ? { ...use, limits, offeredAt: null } : undefined;
  return structuredClone(limits);
}

/** Calls `lease` with the number of jobs that the worker may have, and accounts for its result. */
export function leaseWithinLimits<Leased extends readonly [unknown, readonly unknown[]]>(
  state: QueueState,
  { worker, want, isRefill, isClosing }: LeaseRequest,
  now: number,
  lease: (count: number) => Leased,
): Leased {
  const { limiter } = state;
  if (limiter === undefined) return lease(want);
  advance(limiter, now);
  const isOutOfTurn = isRefill && now - limiter.servedAt < REFILL_MS;
  const room = Math.min(freeSlots(state, limiter), freeStarts(limiter));
  const mayLease = room > 0 && (isOutOfTurn || turnWait(limiter, worker, now) <= 0);
  const allowed = mayLease ? Math.min(want, room) : 0;
  const leased = lease(allowed);
  const count = leased[1].length;
  countStarts(limiter, count, now);
  if (count < allowed) {
    // The queue has run out of jobs, so no limit holds anybody back.
    Object.assign(limiter, { waiters: [], offeredAt: null });
  } else if (count > 0 && !isOutOfTurn) {
    const waiters = limiter.waiters.slice(placeOf(limiter, worker) + 1);
    Object.assign(limiter, { waiters, servedAt: now, offeredAt: null });
  }
  if (isClosing || (count > 0 && count === want)) {
    limiter.waiters = limiter.waiters.filter((other) => other !== worker);
  } else if (count === allowed && count < want && canJoin(limiter, worker)) {
    limiter.waiters.push(worker);
  }
  const isOffered = freeSlots(state, limiter) > 0 && limiter.waiters.length > 0;
  limiter.offeredAt = isOffered ? Math.max(limiter.offeredAt ?? now, reopensAt(limiter)) : null;
  return leased;
}

/** Returns how long a worker has to wait for a job that is ready, or 0 if it should ask now. */
export function limitWait(state: QueueState, worker: string, now: number): number {
  const { limiter } = state;
  if (limiter === undefined || now < limiter.at || canJoin(limiter, worker)) return 0;
  const hasSlot = freeSlots(state, limiter) > 0;
  // Something other than a worker has freed the slot. The next request starts the first turn.
  if (hasSlot && limiter.offeredAt === null) return 0;
  const forSlot = hasSlot ? 0 : CHECK_MS;
  const wait = Math.max(forSlot, reopensAt(limiter) - now, turnWait(limiter, worker, now));
  return Math.max(0, Math.min(wait, CHECK_MS, leasedUntil(state, now) - now));
}

/** Forgets old starts. A shard's clock never goes back, but a restored head may be ahead of it. */
function advance(limiter: Limiter, now: number): void {
  const ahead = limiter.at - now;
  if (ahead > 0) {
    const starts = limiter.starts.map(([first, last, jobs]) => [first - ahead, last - ahead, jobs]);
    Object.assign(limiter, { starts, servedAt: 0, offeredAt: null });
  }
  const since = now - (limiter.limits.rate?.duration ?? 0);
  limiter.starts = limiter.starts.filter(([, last]) => last > since);
  limiter.at = now;
}

function countStarts({ limits: { rate }, starts }: Limiter, count: number, now: number): void {
  if (rate === undefined || count === 0) return;
  const [first = Number.NEGATIVE_INFINITY, , jobs = 0] = starts.at(-1) ?? [];
  if (now - first >= rate.duration / PERIODS) starts.push([now, now, count]);
  else starts[starts.length - 1] = [first, now, jobs + count];
}

function freeSlots({ active }: QueueState, { limits }: Limiter): number {
  return (limits.concurrency ?? Number.POSITIVE_INFINITY) - active;
}

function freeStarts({ limits, starts }: Limiter): number {
  const max = limits.rate?.max ?? Number.POSITIVE_INFINITY;
  return starts.reduce((free, [, , jobs]) => free - jobs, max);
}

/** Returns when the rate allows the next start, or 0 if the recorded starts do not exhaust it. */
function reopensAt(limiter: Limiter): number {
  let [free, time] = [freeStarts(limiter), 0];
  for (const [, last, jobs] of limiter.starts) {
    if (free > 0) break;
    free += jobs;
    time = last + (limiter.limits.rate?.duration ?? 0);
  }
  return time;
}

/** Returns the time that the waiters before a worker have left to use their turns. */
function turnWait(limiter: Limiter, worker: string, now: number): number {
  const place = Math.min(placeOf(limiter, worker), OFFERS_MAX);
  return place === 0 ? 0 : (limiter.offeredAt ?? now) + place * OFFER_MS - now;
}

function placeOf({ waiters }: Limiter, worker: string): number {
  const place = waiters.indexOf(worker);
  return place < 0 ? waiters.length : place;
}

function canJoin({ waiters }: Limiter, worker: string): boolean {
  return waiters.length < WAITERS_MAX && !waiters.includes(worker);
}
