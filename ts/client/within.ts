/** Waiting for a promise no longer than a time limit or a caller's signal allows. */
import { OPTION_TIME_MAX_MS } from "../limits.ts";
import { forgetAborted, onceAborted } from "./abort-signals.ts";

/** By so many milliseconds a timer may come early. */
const TIMER_ERROR_MS = 2;

/** Stands for "the time was over, or the signal was aborted, first". */
export const ENDED: unique symbol = Symbol("ended");

/**
 * The promise's value, or `ENDED`. Without a time limit only the signal ends the wait; the promise
 * itself goes on and what becomes of it is nobody's concern. The time for which a `clock` has stood is added, once:
 * beside an event loop that is held all the time it hardly moves.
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
    const time = Math.min(milliseconds ?? 0, OPTION_TIME_MAX_MS);
    const since = clock?.now() ?? 0;
    const due = () => {
      const left = clock === undefined ? 0 : since + time - clock.now();
      if (left > TIMER_ERROR_MS) timer = setTimeout(ended, left);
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
