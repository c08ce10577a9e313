/** Waiting that a caller's signal ends early. */
import { forgetAborted, onceAborted } from "./abort-signals.ts";

/** Resolves after `milliseconds`, or as soon as the signal is aborted. `isIdle`: the process may end meanwhile. */
export function pause(milliseconds: number, signal?: AbortSignal, isIdle = false): Promise<void> {
  if (signal?.aborted) return Promise.resolve();
  return new Promise((resolve) => {
    const done = () => {
      clearTimeout(timer);
      if (signal !== undefined) forgetAborted(signal, done);
      resolve();
    };
    const timer = setTimeout(done, milliseconds);
    if (isIdle) timer.unref();
    if (signal !== undefined) onceAborted(signal, done);
  });
}

/** The most by which a look is put off for something that has been missed for long, in milliseconds. */
const LATER_MS_MAX = 100;

/**
 * Pauses between two looks at what is missed since a reading of `performance.now()`: for `milliseconds`, and a
 * tenth of that time more. What comes soon is seen soon, and what stays away costs little.
 */
export function pauseLonger(milliseconds: number, since: number): Promise<void> {
  return pause(longer(milliseconds, since));
}

/** How many milliseconds that is. */
export function longer(milliseconds: number, since: number): number {
  return milliseconds + Math.min(Math.floor((performance.now() - since) / 10), LATER_MS_MAX);
}
