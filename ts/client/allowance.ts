/**
 * How long calls may wait for their turn at a leader that has more than it can do. In a line that is longer than their
 * time, it would work only for callers who are gone.
 *
 * There is no such limit until a call runs out of time. Then it is a part of that time, and grows back: a load that just fits
 * is not turned away for good because it once did not.
 */
import { type CallSettings, leaderLimit } from "./call.ts";

/** The part of its time that is allowed at first, and the milliseconds that are added in each one. */
const AT_FIRST = 0.25;
const GROWTH = 0.1;
/** A line that is shorter than this, in milliseconds, is none. */
const WAIT_MS_MIN = 50;

/** A call that has run out of time. */
export interface Overrun {
  /** The milliseconds that it has had. */
  readonly time: number;
  /** What its options allow. */
  readonly limit: number;
  readonly isBySignal: boolean;
}

/** What a call says that ends without an answer after so long; nothing, if its caller has changed their mind. */
export function overrunOf(call: CallSettings, time: number): Overrun | undefined {
  const isBySignal = call.signal?.aborted === true;
  if (isBySignal && call.signal?.reason?.name !== "TimeoutError") return undefined;
  return { time, limit: leaderLimit(call), isBySignal };
}

/** See the head of this file. Moments are readings of the callers' clock. */
export class Allowance {
  private overrun: Overrun = { time: 0, limit: 0, isBySignal: false };
  private since = 0;

  /** A call has run out of time. One that is much hastier does not lift the limit of others. */
  shorten(overrun: Overrun, now: number): void {
    if (Number.isFinite(this.at(now)) && overrun.time < this.overrun.time / 2) return;
    this.overrun = overrun;
    this.since = now;
  }

  /** The milliseconds for calls like that one. */
  at(now: number): number {
    const { time } = this.overrun;
    const allowed = Math.max(WAIT_MS_MIN, time * AT_FIRST + (now - this.since) * GROWTH);
    return allowed < time ? allowed : Number.POSITIVE_INFINITY;
  }

  /** The same for any call: those that are more patient wait as long as they like. */
  of(call: CallSettings, now: number): number {
    const { limit, isBySignal } = this.overrun;
    const isLike = leaderLimit(call) <= limit && (!isBySignal || call.signal !== undefined);
    return isLike ? this.at(now) : Number.POSITIVE_INFINITY;
  }
}
