/** Argument and option validation for parts and adapters. */

import { extraArgumentProblem, type Signature } from "../base/extra-arguments.ts";
import { RaftKVError } from "../node/core-api.ts";

/** About 300 years. A longer duration is assumed to be a mistake. */
export const TIME_MS_MAX = 1e13;
/** One day, well within the range of a timer. */
export const LEASE_MS_MAX = 86_400_000;
const SHOWN_LENGTH_MAX = 80;

/** Whether a value is an ordinary object rather than an array or collection. */
export function isPlainObject(given: unknown): given is Readonly<Record<string, unknown>> {
  // Prototypes cannot be compared: test runners use several realms.
  return Object.prototype.toString.call(given) === "[object Object]";
}

/** Rejects a non-object or unknown option names. @throws `INVALID_OPTION` */
export function checkOptions(options: unknown, known: readonly string[], what = "options"): void {
  if (!isPlainObject(options)) throw invalid(`The value passed as ${what}`, options, "an object");
  const wrong = Object.keys(options).find((option) => !known.includes(option));
  if (wrong === undefined) return;
  throw optionError(`There is no option ${wrong} here. Valid options: ${known.join(", ")}.`);
}

/** Validates a duration and rounds it up to whole milliseconds. @throws `INVALID_OPTION` */
export function checkDuration(name: string, time: unknown, min = 1): number {
  if (typeof time === "number" && time >= min && time <= TIME_MS_MAX) return Math.ceil(time);
  throw invalid(`The ${name}`, time, `a number of milliseconds from ${min} to ${TIME_MS_MAX}`);
}

/** Validates a lease duration in milliseconds. @throws `INVALID_OPTION` */
export function checkLease(lease: number, min: number): void {
  if (Number.isInteger(lease) && lease >= min && lease <= LEASE_MS_MAX) return;
  const allowed = `a whole number of milliseconds from ${min} to ${LEASE_MS_MAX} (one day)`;
  throw invalid("The lease", lease, allowed);
}

/** Validates a non-empty string. @throws `INVALID_OPTION` */
export function checkString(name: string, text: unknown): string {
  if (typeof text === "string" && text !== "") return text;
  throw invalid(`The ${name}`, text, "a non-empty string");
}

/** Validates a duration in seconds and returns milliseconds. @throws `INVALID_OPTION` */
export function checkSeconds(name: string, time: unknown): number {
  if (typeof time === "number" && time > 0 && time * 1000 <= TIME_MS_MAX) {
    return Math.ceil(time * 1000);
  }
  throw invalid(`The ${name}`, time, `a number of seconds above 0, up to ${TIME_MS_MAX / 1000}`);
}

/** Turns a synchronous throw into a rejection, without the extra promise of an `async` function. */
export function rejectOnThrow<T>(call: () => Promise<T>): Promise<T> {
  try {
    return call();
  } catch (error) {
    return Promise.reject(error);
  }
}

/** Creates the error for an invalid argument or option value. */
export function invalid(name: string, value: unknown, allowed: string): RaftKVError {
  return optionError(`${name} is ${describeValue(value)}, but has to be ${allowed}.`);
}

/** Creates an `INVALID_OPTION` error with a custom message. */
export function optionError(message: string): RaftKVError {
  return new RaftKVError("INVALID_OPTION", message, { outcome: "not applied" });
}

function describeValue(value: unknown): string {
  if (typeof value === "string") return JSON.stringify(value.slice(0, SHOWN_LENGTH_MAX));
  const isShort =
    value === null || ["number", "boolean", "bigint", "undefined"].includes(typeof value);
  return isShort
    ? String(value)
    : `of the type ${Object.prototype.toString.call(value).slice(8, -1)}`;
}

/** Rejects an extra argument that the caller expects to have an effect. @throws `INVALID_OPTION` */
export function checkArguments(args: ArrayLike<unknown>, signature: Signature): void {
  const problem = extraArgumentProblem(args, signature);
  if (problem !== null) throw optionError(problem);
}

/**
 * The error that a part's module throws for a command or query it does not understand. Operators
 * can send any argument through the CLI or HTTP.
 */
export function unknownRequest(kind: "command" | "query", examples?: string): Error {
  const remedy = examples ?? "the methods of the part that owns this keyspace";
  return new Error(`unknown or incomplete ${kind}: use ${remedy}`);
}
