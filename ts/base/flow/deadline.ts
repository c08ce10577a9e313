/**
 * Time limits that discount process stalls. Replies that arrive during synchronous work or a long
 * garbage collection are still unread when it ends, so wall-clock limits would fail answered calls.
 */
import { OPTION_TIME_MAX_MS } from "../limits.ts";
import { forgetAborted, onceAborted } from "./abort-signals.ts";

/** A tick that is later than this indicates a stall. */
const STALL_MS = 100;
/** How early a timer may fire. */
const TIMER_ERROR_MS = 2;
/** How often `withinDeadline` checks its deadline. */
const CHECKS = 8;

/** The result of a wait that timed out or was aborted. */
export const ENDED: unique symbol = Symbol("ended");

/**
 * Fits a computed delay into the range of a timer. Node.js warns of any other, and then fires at
 * once even if it was too long.
 */
export function timerDelay(milliseconds: number): number {
  return milliseconds > 0 ? Math.min(milliseconds, OPTION_TIME_MAX_MS) : 0;
}

/** The time limit of one long wait. A stall of any length uses at most half of it. */
export class Deadline {
  /** The milliseconds counted up to the last check. */
  spent = 0;
  private readonly limitMs: number;
  private checkedAt = performance.now();

  constructor(limitMs: number) {
    this.limitMs = limitMs;
  }

  isOver(): boolean {
    const now = performance.now();
    this.spent += Math.min(now - this.checkedAt, this.limitMs / 2);
    this.checkedAt = now;
    return this.spent >= this.limitMs;
  }

  /** Leaves out the time since the last check. */
  skip(): void {
    this.checkedAt = performance.now();
  }

  /** Restores the full time, after progress. */
  renew(): void {
    this.spent = 0;
    this.checkedAt = performance.now();
  }
}

/**
 * A clock that stops during stalls. Commands and queries are too many for a `Deadline` and a timer
 * each, so they store readings of this clock and are checked together on its ticks.
 */
export class CallClock {
  /** Whether ticking keeps the process alive. */
  holdsProcess = false;
  private readonly intervalMs: number;
  private readonly onTick: (now: number) => void;
  private timer: NodeJS.Timeout | undefined;
  private stalledMs = 0;
  private tickedAt = 0;

  constructor(intervalMs: number, onTick: (now: number) => void) {
    this.intervalMs = intervalMs;
    this.onTick = onTick;
  }

  now(): number {
    const now = performance.now();
    return now - this.stalledMs - this.stallSinceTick(now);
  }

  /** Starts ticking. Stalls are detected only while the clock ticks. */
  start(): void {
    if (this.timer !== undefined) return;
    this.tickedAt = performance.now();
    this.timer = setInterval(() => this.tick(), this.intervalMs);
    if (!this.holdsProcess) this.timer.unref();
  }

  stop(): void {
    clearInterval(this.timer);
    this.timer = undefined;
  }

  private stallSinceTick(now: number): number {
    const lateMs = now - this.tickedAt - this.intervalMs;
    return lateMs > STALL_MS && this.timer !== undefined ? lateMs : 0;
  }

  private tick(): void {
    const now = performance.now();
    this.stalledMs += this.stallSinceTick(now);
    this.tickedAt = now;
    this.onTick(now - this.stalledMs);
  }
}

/**
 * Resolves to the promise's value, or to `ENDED` on timeout or abort. Stalls that `clock` detects
 * extend the wait only once, because it barely advances on a permanently blocked event loop.
 */
export function within<T>(
  promise: Promise<T>,
  milliseconds: number | undefined,
  signal: AbortSignal | undefined,
  clock?: { now(): number },
): Promise<T | typeof ENDED> {
  if (signal?.aborted) {
    promise.catch(() => undefined);
    return Promise.resolve(ENDED);
  }
  if (milliseconds === undefined && signal === undefined) return promise;
  return new Promise((resolve, reject) => {
    const release = () => {
      clearTimeout(timer);
      if (signal !== undefined) forgetAborted(signal, ended);
    };
    const ended = () => {
      release();
      resolve(ENDED);
    };
    const time = timerDelay(milliseconds ?? 0);
    const since = clock?.now() ?? 0;
    const due = () => {
      const left = clock === undefined ? 0 : since + time - clock.now();
      if (left > TIMER_ERROR_MS) timer = setTimeout(ended, timerDelay(left));
      else ended();
    };
    let timer = milliseconds === undefined ? undefined : setTimeout(due, time);
    if (signal !== undefined) onceAborted(signal, ended);
    promise.then(
      (value) => {
        release();
        resolve(value);
      },
      (error: unknown) => {
        release();
        reject(error);
      },
    );
  });
}

/** Like `within`, with the time counted by a `Deadline`. */
export async function withinDeadline<T>(
  promise: Promise<T>,
  milliseconds: number,
  signal?: AbortSignal,
): Promise<T | typeof ENDED> {
  for (const deadline = new Deadline(milliseconds); ;) {
    const time = Math.ceil(Math.min(milliseconds / CHECKS, milliseconds - deadline.spent));
    const outcome = await within(promise, time, signal);
    if (outcome !== ENDED || signal?.aborted || deadline.isOver()) return outcome;
  }
}

/** Sleeps until the time is over or the signal aborts. With `isIdle`, the process may exit. */
export function pause(milliseconds: number, signal?: AbortSignal, isIdle = false): Promise<void> {
  if (signal?.aborted) return Promise.resolve();
  return new Promise((resolve) => {
    const done = () => {
      clearTimeout(timer);
      if (signal !== undefined) forgetAborted(signal, done);
      resolve();
    };
    const timer = setTimeout(done, timerDelay(milliseconds));
    if (isIdle) timer.unref();
    if (signal !== undefined) onceAborted(signal, done);
  });
}
