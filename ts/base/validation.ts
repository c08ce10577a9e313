/** Shared helpers for validating options and arguments. */

import { kindOf } from "./codec/kind.ts";
import { type ErrorCode, RaftKVError } from "./errors.ts";
import { extraArgumentProblem, type Signature } from "./extra-arguments.ts";
import { nearestName } from "./suggestions.ts";

const SHOWN_LENGTH_MAX = 80;

/** Whether a value is a non-null object other than an array. */
export function isRecord(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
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

/** The error for an invalid option value. */
export function invalidOption(name: string, value: unknown, allowed: string): RaftKVError {
  return new RaftKVError(
    "INVALID_OPTION",
    `${name} is ${describeInput(value)}, but has to be ${allowed}.`,
  );
}

/** Like `invalidOption`, but describes a possibly secret value without revealing it. */
export function invalidSecret(name: string, value: unknown, allowed: string): RaftKVError {
  const subject =
    typeof value === "string" ? `a string of ${value.length} characters` : kindOf(value);
  return new RaftKVError("INVALID_OPTION", `${name} is ${subject}, but has to be ${allowed}.`);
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
export function checkNames(subject: string, given: object, known: readonly string[]): void {
  for (const name of Object.keys(given)) {
    if (known.includes(name) || Reflect.get(given, name) === undefined) continue;
    throw new RaftKVError("INVALID_OPTION", noSuchName(subject, name, known));
  }
}

/** The message for an unknown name, with a suggestion if one is close. */
export function noSuchName(subject: string, name: string, known: readonly string[]): string {
  const near = nearestName(name, known);
  const all = subject.replace("query", "queries").replace(/option|part|command/, "$&s");
  const hint =
    near === null
      ? `The ${all} are: ${known.join(", ")}.`
      : `Did you mean ${JSON.stringify(near)}?`;
  return `There is no ${subject} named ${describeInput(name)}. ${hint}`;
}

/** Requires an object that has only known option names. @throws `INVALID_OPTION` */
export function checkOptions(subject: string, given: unknown, known: readonly string[]): void {
  validateInput("INVALID_OPTION", `The ${subject}`, () => {
    if (!isRecord(given)) throw invalidOption(`The ${subject}`, given, "an object");
    checkNames(subject, given, known);
  });
}

/** Rejects an extra argument that the caller expects to have an effect. @throws `INVALID_OPTION` */
export function checkArguments(args: ArrayLike<unknown>, signature: Signature): void {
  const problem = extraArgumentProblem(args, signature);
  if (problem !== null)
    throw new RaftKVError("INVALID_OPTION", problem, { outcome: "not applied" });
}
