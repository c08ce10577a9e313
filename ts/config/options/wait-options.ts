/** Validates the arguments of `waitFor`. */

import { RaftKVError } from "../../base/errors.ts";
import { WAIT_INTERVAL_MS_MAX } from "../../base/limits.ts";
import {
  checkOptions,
  describeInput,
  invalidOption,
  validateInput,
} from "../../base/validation.ts";
import { defaultInterval, type WaitPlan } from "../../calls/read/wait-for.ts";
import { resolveCallOptions } from "./call-options.ts";

/** Options of `Keyspace.waitFor`. */
export interface WaitOptions<Answer = unknown> {
  /** Aborts the wait, such as `AbortSignal.timeout(30_000)`. There is no default timeout. */
  readonly signal?: AbortSignal | undefined;
  /**
   * Poll interval in milliseconds while the key is unchanged, or a function of the last result that
   * returns it. Default: 1,000 per 5,000 waits in the process. Capped at 10,000.
   *
   * If the function returns a negative number, the wait polls at once.
   */
  readonly interval?: number | ((answer: Answer) => number) | undefined;
  /** `false`: the wait does not keep the process alive. */
  readonly ref?: boolean | undefined;
}

/**
 * Validates the condition and options.
 *
 * @throws `INVALID_OPTION` or `INVALID_ARGUMENT`, as do the functions of the returned plan.
 */
export function checkWait<Answer>(
  condition: (answer: Answer) => unknown,
  options: WaitOptions<Answer>,
): WaitPlan<Answer> {
  if (typeof condition !== "function") {
    throw invalidCondition(`has to be a function of the answer, not ${describeInput(condition)}`);
  }
  const isAwaited = (answer: Answer): boolean => {
    const verdict = condition(answer);
    if (verdict instanceof Promise)
      throw invalidCondition("returned a promise: it cannot be async");
    return Boolean(verdict);
  };
  return validateInput("INVALID_OPTION", "The options of a wait", () => {
    checkOptions(options, ["signal", "interval", "ref"], "option of a wait");
    const { signal, interval = defaultInterval, ref = true } = options;
    if (typeof ref !== "boolean") throw invalidOption("ref", ref, "true or false");
    const call = resolveCallOptions({ signal });
    return { call, isAwaited, interval: intervalOf(interval), isIdle: !ref };
  });
}

function intervalOf<Answer>(
  given: number | ((answer: Answer) => number),
): (answer: Answer) => number {
  if (typeof given === "function") {
    return (answer) => {
      const interval = given(answer);
      // It may be computed from a time that has just passed.
      return checkInterval(typeof interval === "number" && interval < 0 ? 0 : interval);
    };
  }
  const interval = checkInterval(given);
  return () => interval;
}

function checkInterval(given: unknown): number {
  if (typeof given === "number" && given >= 0) return Math.min(given, WAIT_INTERVAL_MS_MAX);
  throw invalidOption(
    "interval",
    given,
    "a non-negative number of milliseconds, or a function that returns one",
  );
}

function invalidCondition(why: string): RaftKVError {
  const message = `The condition of waitFor ${why}.`;
  return new RaftKVError("INVALID_ARGUMENT", message, { outcome: "not applied" });
}
