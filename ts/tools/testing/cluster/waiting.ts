/** Polling helpers of the test cluster. */

import { RaftKVError } from "../../../base/errors.ts";
import { ENDED, pause, within } from "../../../base/flow/deadline.ts";

const POLL_MS = 10;

/** A condition to poll. Throwing or returning `undefined`, `null` or `false` means "not yet". */
export type Look<T> = () => Promise<T | undefined | null | false> | T | undefined | null | false;

/**
 * Polls a condition and returns its result.
 * @throws `TIMEOUT` after `limit` milliseconds, with the condition's last error as its cause.
 */
export async function waitUntil<T>(what: string, condition: Look<T>, limit: number): Promise<T> {
  const end = performance.now() + limit;
  for (;;) {
    let problem: unknown;
    try {
      const found = await condition();
      if (found !== undefined && found !== null && found !== false) return found;
    } catch (error) {
      problem = error;
    }
    if (performance.now() > end) {
      const why = problem === undefined ? "" : `; the last attempt failed: ${problem}`;
      throw new RaftKVError("TIMEOUT", `timed out after ${limit} ms waiting for ${what}${why}`, {
        cause: problem,
      });
    }
    await pause(POLL_MS);
  }
}

/** Wraps a condition so that it fails after `limit` milliseconds. */
export function withTimeLimit<T>(condition: Look<T>, limit: number): Look<T> {
  return async () => {
    const found = await within(Promise.resolve(condition()), limit, undefined);
    if (found === ENDED) throw new Error("the condition did not settle");
    return found;
  };
}
