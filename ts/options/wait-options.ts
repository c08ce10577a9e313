/** What a program says that waits for an answer of a query. */
import { usualInterval, type WaitPlan } from "../client/wait-for.ts";
import { RaftKVError } from "../errors.ts";
import { WAIT_INTERVAL_MS_MAX } from "../limits.ts";
import { checkOptions, invalidOption, judged, shown } from "../option-values.ts";
import { resolveCallOptions } from "./call-options.ts";

/** How an answer is waited for. */
export interface WaitOptions<Answer = unknown> {
  /** Ends the wait, such as `AbortSignal.timeout(30_000)`. Without one it takes as long as it takes. */
  readonly signal?: AbortSignal | undefined;
  /**
   * After how many milliseconds to ask again although the key has not changed, or what says so for each answer.
   * Default: 1,000 for every 5,000 waits of the process. More than 10,000 count as that.
   */
  readonly interval?: number | ((answer: Answer) => number) | undefined;
  /** `false`: the wait does not keep the process alive. */
  readonly ref?: boolean | undefined;
}

/** Both, judged. @throws `INVALID_OPTION`, `INVALID_ARGUMENT`; so do the plan's functions */
export function checkWait<Answer>(
  condition: (answer: Answer) => unknown,
  options: WaitOptions<Answer>,
): WaitPlan<Answer> {
  if (typeof condition !== "function") {
    throw invalidCondition(`has to be a function of the answer, not ${shown(condition)}`);
  }
  const isAwaited = (answer: Answer): boolean => {
    const verdict = condition(answer);
    if (verdict instanceof Promise) throw invalidCondition("gave a promise: it cannot be async");
    return Boolean(verdict);
  };
  return judged("INVALID_OPTION", "The options of a wait", () => {
    checkOptions("option of a wait", options, ["signal", "interval", "ref"]);
    const { signal, interval = usualInterval, ref = true } = options;
    if (typeof ref !== "boolean") throw invalidOption("ref", ref, "true or false");
    const call = resolveCallOptions({ signal });
    return { call, isAwaited, interval: intervalOf(interval), isIdle: !ref };
  });
}

function intervalOf<Answer>(
  given: number | ((answer: Answer) => number),
): (answer: Answer) => number {
  if (typeof given === "function") return (answer) => checkInterval(given(answer));
  const interval = checkInterval(given);
  return () => interval;
}

function checkInterval(given: unknown): number {
  if (typeof given === "number" && given >= 0) return Math.min(given, WAIT_INTERVAL_MS_MAX);
  throw invalidOption("interval", given, "milliseconds from 0 on, or a function that gives them");
}

function invalidCondition(why: string): RaftKVError {
  const message = `The condition of waitFor ${why}.`;
  return new RaftKVError("INVALID_ARGUMENT", message, { outcome: "not applied" });
}
