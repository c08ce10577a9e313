/**
 * Refusals by a model's schemas.
 *
 * Only a refusal's message is replicated, so its last line has the issues as JSON. They then
 * survive a change of leader, and callers of 0.5.0 see an ordinary failed call. The format is
 * permanent.
 */
import type { SchemaIssue } from "../../base/errors.ts";
import { describeIssues } from "../../base/standard-schema.ts";
import { Refusal } from "../../replica/machine/machine.ts";
import { describeOwner } from "./describe-key.ts";

/** No other refusal starts like this, whatever the application throws. */
const PREFIX = "a schema refuses ";

/** What a schema has refused. */
export type SchemaSubject = "argument" | "stored value" | "new value" | "imported value" | "result";

const REMEDIES: Readonly<Record<SchemaSubject, string>> = {
  argument: "Correct the argument",
  "stored value": "Convert it in the model's upgrade function, or delete the key",
  "new value": "Correct the function or the schema",
  "imported value": "Correct the record, or convert it in the model's upgrade function",
  result: "Correct the function, or accept the results of every running release",
};

/** Thrown by a model's functions. It is not an `Error`, whose stack would go unused. */
export class SchemaViolation {
  readonly #isViolation = true;
  readonly subject: SchemaSubject;
  /** The command or query, if any. */
  readonly function: string | undefined;
  readonly issues: readonly SchemaIssue[];

  constructor(subject: SchemaSubject, name: string | undefined, issues: readonly SchemaIssue[]) {
    this.subject = subject;
    this.function = name;
    this.issues = issues;
  }

  /** Unlike `instanceof`, this runs no trap of a thrown Proxy. */
  static is(thrown: unknown): thrown is SchemaViolation {
    return typeof thrown === "object" && thrown !== null && #isViolation in thrown;
  }
}

/** A violation as its caller reports it. */
export interface SchemaFailure {
  readonly code: "INVALID_ARGUMENT" | "INVALID_VALUE";
  /** Says what was refused, without the issues, which may quote application data. */
  readonly summary: string;
  readonly message: string;
  readonly details: Pick<SchemaViolation, "function" | "issues">;
}

/** Describes a violation that the caller has found. */
export function schemaFailure(
  keyspace: string,
  key: unknown,
  violation: SchemaViolation,
): SchemaFailure {
  return failureOf(summaryOf(keyspace, key, violation), violation);
}

/** The refusal of a call that has violated a schema. */
export function schemaRefusal(
  code: "COMMAND_FAILED" | "QUERY_FAILED",
  keyspace: string,
  key: unknown,
  violation: SchemaViolation,
): Refusal {
  const summary = summaryOf(keyspace, key, violation);
  return new Refusal(code, `${summary}\n${JSON.stringify(violation)}`);
}

/** Reads the message of a `schemaRefusal`. Returns `undefined` for any other. */
export function schemaFailureIn(message: string): SchemaFailure | undefined {
  if (!message.startsWith(PREFIX)) return undefined;
  const at = message.lastIndexOf("\n");
  return failureOf(message.slice(0, at), JSON.parse(message.slice(at + 1)));
}

function summaryOf(keyspace: string, key: unknown, violation: SchemaViolation): string {
  const call = violation.function === undefined ? "" : ` for ${violation.function}`;
  const owner =
    key === undefined ? `keyspace ${JSON.stringify(keyspace)}` : describeOwner(keyspace, key);
  return `${PREFIX}the ${violation.subject}${call} in ${owner}`;
}

function failureOf(
  summary: string,
  { subject, function: name, issues }: Pick<SchemaViolation, "subject" | "function" | "issues">,
): SchemaFailure {
  return {
    code: subject === "argument" ? "INVALID_ARGUMENT" : "INVALID_VALUE",
    summary,
    message: `${summary}: ${describeIssues(issues)}. ${REMEDIES[subject]}`,
    details: { function: name, issues },
  };
}
