/** Load shedding: limits and estimates of the time that calls spend in a queue. */
import { type CallSettings, totalTimeoutMs } from "./call.ts";

/** The initial limit as a fraction of the timed-out call's duration, and its growth per ms. */
const INITIAL_FRACTION = 0.25;
const GROWTH = 0.1;
/** Queueing delays below this are never shed. */
const WAIT_MS_MIN = 50;
/** A timeout signal that fires sooner is ignored: it may have started long before the call. */
const SIGNAL_MS_MIN = 400;

/** A call that timed out. */
export interface TimedOutCall {
  /** The call's duration in milliseconds. */
  readonly time: number;
  /** The total timeout of its settings. */
  readonly limit: number;
  readonly isBySignal: boolean;
}

/** Describes a call that ended unanswered. Returns `undefined` for a deliberate abort. */
export function timeoutOf(call: CallSettings, time: number): TimedOutCall | undefined {
  const isBySignal = call.signal?.aborted === true;
  if (isBySignal && (time < SIGNAL_MS_MIN || call.signal?.reason?.name !== "TimeoutError"))
    return undefined;
  return { time, limit: totalTimeoutMs(call), isBySignal };
}

/**
 * An adaptive cap on queueing delay at an overloaded leader. Once the delay exceeds the callers'
 * timeouts, a leader works only for callers that have given up, and useful throughput collapses.
 *
 * There is no cap until a call times out. The cap then starts at a fraction of that call's duration
 * and grows back, so that a load that barely fits is not rejected forever. Timestamps come from the
 * `CallClock`.
 */
export class QueueDelayLimit {
  /** The latest timeout per power of two, so that short and long timeouts keep separate caps. */
  private readonly overruns = new Map<number, TimedOutCall & { readonly at: number }>();

  /** Lowers the cap after a timeout. */
  shorten(overrun: TimedOutCall, now: number): void {
    this.overruns.set(Math.clz32(overrun.time), { at: now, ...overrun });
  }

  /** The cap for `call` in milliseconds, or the lowest cap if no call is given. */
  at(now: number, call?: CallSettings): number {
    let least = Number.POSITIVE_INFINITY;
    if (this.overruns.size === 0 || call?.isOwn || call?.burst !== undefined) return least;
    for (const [magnitude, overrun] of this.overruns) {
      const allowed = Math.max(
        WAIT_MS_MIN,
        overrun.time * INITIAL_FRACTION + (now - overrun.at) * GROWTH,
      );
      if (allowed >= overrun.time) this.overruns.delete(magnitude);
      else if (call === undefined || hasSimilarTimeout(call, overrun))
        least = Math.min(least, allowed);
    }
    return least;
  }
}

/** Whether the call's timeout appears to be no longer than that of the timed-out call. */
function hasSimilarTimeout(call: CallSettings, { limit, isBySignal }: TimedOutCall): boolean {
  return totalTimeoutMs(call) <= limit && (!isBySignal || call.signal !== undefined);
}

/** The length of one measurement interval. */
const INTERVAL_MS = 250;

/**
 * Measures how fast a queue drains. It uses wall-clock time, because the queued calls themselves
 * cause long event-loop turns.
 */
export class DrainRate {
  /** Milliseconds per call in recent intervals. Using the minimum ignores isolated pauses. */
  private msPerCall = [0, 0, 0, 0];
  private since: number | undefined;
  private gone = 0;

  /** The estimated milliseconds to drain `count` calls; 0 during the queue's first second. */
  estimateWaitMs(count: number): number {
    return count * Math.min(...this.msPerCall);
  }

  /** Records one dequeued call. */
  moved(): void {
    const now = performance.now();
    this.since ??= now;
    if (now - this.since >= INTERVAL_MS) {
      this.msPerCall = [...this.msPerCall.slice(1), (now - this.since) / this.gone];
      [this.since, this.gone] = [now, 0];
    }
    this.gone++;
  }
}
