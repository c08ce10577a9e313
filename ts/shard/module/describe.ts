/** Describes application values in error messages. These functions never throw. */
import { isPromise } from "node:util/types";
import { RaftKVError } from "../../base/errors.ts";
import { describeIssues } from "../../base/standard-schema.ts";
import { copyString } from "../../replica/machine/thrown.ts";

/** Longer keys and error messages are truncated. */
export const SHOWN_CHARACTERS_MAX = 200;

/** Also recognizes errors from another realm, such as Node.js's own errors under Jest. */
export function isError(thrown: unknown): thrown is Error {
  return Error.isError(thrown) || thrown instanceof Error;
}

/** Formats any thrown value for a message. */
export function describeThrown(thrown: unknown): string {
  try {
    if (isError(thrown)) return shorten(withoutIssues(thrown) || thrown.name);
    return shorten(typeof thrown === "string" ? thrown : `threw ${describeValue(thrown)}`);
  } catch {
    return "threw something that cannot be shown";
  }
}

/** The message may be logged, and a schema's issues may quote application data. */
function withoutIssues(error: Error): string {
  if (!(error instanceof RaftKVError)) return error.message;
  const issues = error.issues ?? error.failures?.[0]?.issues;
  return issues ? error.message.replace(`: ${describeIssues(issues)}. `, ". ") : error.message;
}

/** Describes a value for a type error. */
export function describeValue(value: unknown): string {
  try {
    if (value === null || value === undefined) return String(value);
    if (isPromise(value)) return "a promise";
    if (Array.isArray(value)) return `an array of ${value.length}`;
    if (typeof value === "object") return "an object";
    if (typeof value === "function") return "a function";
    const text = typeof value === "string" ? JSON.stringify(value) : String(value);
    return shorten(`the ${typeof value} ${text}${typeof value === "bigint" ? "n" : ""}`);
  } catch {
    return "something that cannot be shown";
  }
}

/** Prevents an unhandled rejection if the value is a promise that will not be awaited. */
export function ignoreRejection(value: unknown): void {
  if (isPromise(value)) Promise.prototype.then.call(value, undefined, () => undefined);
}

/** Truncates text for a message. */
export function shorten(text: string): string {
  if (text.length <= SHOWN_CHARACTERS_MAX) return text;
  return copyString(`${text.slice(0, SHOWN_CHARACTERS_MAX)}...`);
}
