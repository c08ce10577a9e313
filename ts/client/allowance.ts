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
/** A signal that ends a call sooner may have had most of its time before. */
const SIGNAL_MS_MIN = 400;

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
  if (isBySignal && (time < SIGNAL_MS_MIN || call.signal?.reason?.name !== "TimeoutError"))
    return undefined;
  return { time, limit: leaderLimit(call), isBySignal };
}

/** See the head of this file. Moments are readings of the callers' clock. */
export class Allowance {
  /** The last of each order of magnitude of time: neither hasty nor patient calls lift the limit of the others. */
  private readonly overruns = new Map<number, Overrun & { readonly at: number }>();

  /** A call has run out of time. */
  shorten(overrun: Overrun, now: number): void {
    this.overruns.set(Math.clz32(overrun.time), { at: now, ...overrun });
  }

  /** The milliseconds that a call may wait; without one, the least that any may. */
  at(now: number, call?: CallSettings): number {
    let least = Number.POSITIVE_INFINITY;
    if (this.overruns.size === 0 || call?.isOwn) return least;
    for (const [magnitude, overrun] of this.overruns) {
      const allowed = Math.max(WAIT_MS_MIN, overrun.time * AT_FIRST + (now - overrun.at) * GROWTH);
      if (allowed >= overrun.time) this.overruns.delete(magnitude);
      else if (call === undefined || isLike(call, overrun)) least = Math.min(least, allowed);
    }
    return least;
  }
}

/** Is a call no more patient, as far as can be seen? */
function isLike(call: CallSettings, { limit, isBySignal }: Overrun): boolean {
  return leaderLimit(call) <= limit && (!isBySignal || call.signal !== undefined);
}
