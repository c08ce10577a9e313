/** Retries of a failed job: how many there are, and the delay before each. */
import { checkDuration, checkOptions, invalidOption } from "../../base/validation.ts";
import { isUnrecoverable } from "./errors.ts";
import type { Backoff, Settings } from "./record.ts";

const ATTEMPTS_DEFAULT = 3;
const ATTEMPTS_MAX = 1_000;
const BACKOFF_DEFAULT: Backoff = { type: "exponential", delay: 1_000 };
const BACKOFF_MS_MAX = 1e13;

/** Returns the milliseconds until a failed job's next attempt, or `null` if there is none. */
export function retryDelay(thrown: unknown, failures: number, settings: Settings): number | null {
  if (isUnrecoverable(thrown)) return null;
  const { attempts = ATTEMPTS_DEFAULT, backoff = BACKOFF_DEFAULT } = settings;
  if (failures >= attempts) return null;
  const growth = backoff.type === "fixed" ? 1 : 2 ** (failures - 1);
  return Math.min(backoff.delay * growth, BACKOFF_MS_MAX);
}

/** Validates the `attempts` option. @throws `INVALID_OPTION` */
export function checkAttempts(attempts: unknown): number {
  const isNumber = typeof attempts === "number" && Number.isInteger(attempts);
  if (isNumber && attempts >= 1 && attempts <= ATTEMPTS_MAX) return attempts;
  throw invalidOption(
    "The number of attempts",
    attempts,
    `a whole number from 1 to ${ATTEMPTS_MAX}`,
  );
}

/** Validates and copies the `backoff` option. @throws `INVALID_OPTION` */
export function checkBackoff(backoff: unknown): Backoff {
  if (typeof backoff === "number")
    return { type: "fixed", delay: checkDuration("backoff", backoff, 0) };
  checkOptions(backoff, ["type", "delay"], "option of the backoff");
  const { type, delay } = backoff as Backoff;
  if (type === "fixed" || type === "exponential") {
    return { type, delay: checkDuration("delay of the backoff", delay, 0) };
  }
  throw invalidOption("The type of the backoff", type, '"fixed" or "exponential"');
}
