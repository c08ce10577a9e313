/** Shared helpers for validating options and arguments. */

import { kindOf } from "./codec/kind.ts";
import { type ErrorCode, RaftKVError } from "./errors.ts";
import { extraArgumentProblem, type Signature } from "./extra-arguments.ts";
import { nearestName } from "./suggestions.ts";

/** About 300 years. A longer duration is assumed to be a mistake. */
export const TIME_MS_MAX = 1e13;
/**
 * As timestamps these are the years 2001 and 2065, and as durations 31 and 95 years. A century,
 * which programs use for "forever", lies beyond them.
 */
export const TIMESTAMP_MS_MIN = 1e12;
const TIMESTAMP_MS_END = 3e12;
/** One day, well within the range of a timer. */
export const LEASE_MS_MAX = 86_400_000;
const SHOWN_LENGTH_MAX = 80;

/** Whether a value is a non-null object other than an array. */
export function isRecord(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** Whether a value is an ordinary object or a module's exports, and not a Date or a collection. */
export function isPlainObject(given: unknown): given is Readonly<Record<string, unknown>> {
  // Prototypes cannot be compared: test runners use several realms.
  const tag = Object.prototype.toString.call(given);
  return tag === "[object Object]" || tag === "[object Module]";
}

/** Formats a value for a message. Strings are cut to one short line, which hides PEM keys. */
export function describeInput(value: unknown): string {
  switch (typeof value) {
    case "string": {
      const line = value.split("\n", 1)[0] ?? "";
      const short = line.slice(0, SHOWN_LENGTH_MAX);
      return JSON.stringify(short.length < value.length ? `${short}...` : short);
    }
    case "number":
    case "boolean":
    case "bigint":
      return String(value);
    default:
      return kindOf(value);
  }
}

/** An `INVALID_OPTION` error with a custom message. */
export function optionError(message: string): RaftKVError {
  return new RaftKVError("INVALID_OPTION", message);
}

/** The error for an invalid argument or option value. */
export function invalidOption(name: string, value: unknown, allowed: string): RaftKVError {
  return optionError(`${name} is ${describeInput(value)}, but has to be ${allowed}.`);
}

/** Like `invalidOption`, but describes a possibly secret value without revealing it. */
export function invalidSecret(name: string, value: unknown, allowed: string): RaftKVError {
  const subject =
    typeof value === "string" ? `a string of ${value.length} characters` : kindOf(value);
  return optionError(`${name} is ${subject}, but has to be ${allowed}.`);
}

/** The reason for a failed read, without the path, which may be a misplaced secret. */
export function unreadableFile(error: unknown): string {
  const { code } = Object(error) as { readonly code?: unknown };
  return typeof code === "string" ? code : "it cannot be read";
}

/** Runs a validation, and reports a throwing getter or Proxy as an error with `code`. */
export function validateInput<T>(code: ErrorCode, subject: string, validate: () => T): T {
  try {
    return validate();
  } catch (cause) {
    if (cause instanceof RaftKVError) throw cause;
    throw new RaftKVError(code, `${subject} cannot be read: a getter or a Proxy throws.`, {
      cause,
    });
  }
}

/** Rejects unknown names, so that a misspelt option is not silently ignored. */
export function checkNames(
  subject: string,
  given: object,
  known: readonly string[],
  hint?: string,
): void {
  for (const name of Object.keys(given)) {
    if (known.includes(name) || Reflect.get(given, name) === undefined) continue;
    const message = noSuchName(subject, name, known);
    throw optionError(hint === undefined ? message : `${message} ${hint}`);
  }
}

/** The message for an unknown name, with a suggestion if one is close. */
export function noSuchName(subject: string, name: string, known: readonly string[]): string {
  const near = nearestName(name, known);
  const all = subject.replace("query", "queries").replace(/option|part|command|^limit$/, "$&s");
  const hint =
    near === null
      ? `The ${all} are: ${known.join(", ")}.`
      : `Did you mean ${JSON.stringify(near)}?`;
  return `There is no ${subject} named ${describeInput(name)}. ${hint}`;
}

/**
 * Requires an object that has only known option names. `hint` ends the message for an unknown one.
 * @throws `INVALID_OPTION`
 */
export function checkOptions(
  given: unknown,
  known: readonly string[],
  subject = "option",
  hint?: string,
): void {
  validateInput("INVALID_OPTION", "The options", () => {
    if (!isPlainObject(given))
      throw invalidOption("The value passed as options", given, "an object");
    checkNames(subject, given, known, hint);
  });
}

/**
 * Rejects a point in time that was passed as a TTL or delay, and would last for decades.
 *
 * @throws `INVALID_OPTION`
 */
export function checkNotTimestamp(
  name: string,
  time: unknown,
  unit: "milliseconds" | "seconds" = "milliseconds",
): void {
  if (typeof time !== "number") return;
  if (!isTimestamp(time) && !(unit === "seconds" && isTimestamp(time * 1000))) return;
  const example = unit === "seconds" ? "(time - Date.now()) / 1000" : "time - Date.now()";
  throw optionError(
    `The ${name} is ${time}, which looks like a timestamp. Pass the ${unit} from now: ${example}.`,
  );
}

function isTimestamp(time: number): boolean {
  return time >= TIMESTAMP_MS_MIN && time < TIMESTAMP_MS_END;
}

/** Validates a duration and rounds it up to whole milliseconds. @throws `INVALID_OPTION` */
export function checkDuration(name: string, time: unknown, min = 1): number {
  checkNotTimestamp(name, time);
  if (typeof time === "number" && time >= min && time <= TIME_MS_MAX) return Math.ceil(time);
  throw invalidOption(
    `The ${name}`,
    time,
    `a number of milliseconds from ${min} to ${TIME_MS_MAX}`,
  );
}

/** Like `checkDuration` from 0, but the delay to a time that has passed is 0. */
export function checkDelay(name: string, delay: unknown): number {
  const hasPassed = typeof delay === "number" && delay < 0 && Number.isFinite(delay);
  return hasPassed ? 0 : checkDuration(name, delay, 0);
}

/** Validates a lease duration in milliseconds. @throws `INVALID_OPTION` */
export function checkLease(lease: number, min: number): void {
  if (Number.isInteger(lease) && lease >= min && lease <= LEASE_MS_MAX) return;
  const allowed = `a whole number of milliseconds from ${min} to ${LEASE_MS_MAX} (one day)`;
  throw invalidOption("The lease", lease, allowed);
}

/** Validates a non-empty string. @throws `INVALID_OPTION` */
export function checkString(name: string, text: unknown): string {
  if (typeof text === "string" && text !== "") return text;
  throw invalidOption(`The ${name}`, text, "a non-empty string");
}

/** Validates a duration in seconds and returns milliseconds. @throws `INVALID_OPTION` */
export function checkSeconds(name: string, time: unknown): number {
  checkNotTimestamp(name, time, "seconds");
  if (typeof time === "number" && time > 0 && time * 1000 <= TIME_MS_MAX) {
    return Math.ceil(time * 1000);
  }
  throw invalidOption(
    `The ${name}`,
    time,
    `a number of seconds above 0, up to ${TIME_MS_MAX / 1000}`,
  );
}

/** Turns a synchronous throw into a rejection, without the extra promise of an `async` function. */
export function rejectOnThrow<T>(call: () => Promise<T>): Promise<T> {
  try {
    return call();
  } catch (error) {
    return Promise.reject(error);
  }
}

/**
 * Rejects an extra argument that the caller expects to have an effect. A string stands for
 * `{ usage }`. Methods use `guardArguments` instead.
 *
 * @throws `INVALID_OPTION`
 */
export function checkArguments(args: ArrayLike<unknown>, given: Signature | string): void {
  const signature = typeof given === "string" ? { usage: given } : given;
  const problem = validateInput("INVALID_OPTION", "An argument", () =>
    extraArgumentProblem(args, signature),
  );
  if (problem !== null) throw optionError(problem);
}
