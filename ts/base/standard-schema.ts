/** The part of Standard Schema (https://standardschema.dev) that raft-kv uses. */
import type { SchemaIssue } from "./errors.ts";

/** A validator of Zod, Valibot, ArkType or any other library that implements Standard Schema. */
export interface StandardSchema<Input = unknown, Output = Input> {
  /** The members that the standard defines. */
  readonly "~standard": {
    readonly version: 1;
    readonly vendor: string;
    /** Returns `{ value }` or `{ issues }`. A promise fails the call. */
    readonly validate: (value: unknown) => unknown;
    readonly types?: { readonly input: Input; readonly output: Output } | undefined;
  };
}

/** The type that a schema accepts. */
export type SchemaInput<Schema> =
  Schema extends StandardSchema<infer Input, unknown> ? Input : never;

/** The type into which a schema parses its input. */
export type SchemaOutput<Schema> =
  Schema extends StandardSchema<unknown, infer Output> ? Output : never;

/** The JSON text of an error's issues. They are logged and kept in memory like a result. */
const ISSUES_CHARACTERS_MAX = 8 * 1024;
const MESSAGE_CHARACTERS_MAX = 1_000;
/** A segment of a path, or one of the validator's details. */
const NAME_CHARACTERS_MAX = 200;
const PATH_SEGMENTS_MAX = 32;
/** The properties in which Valibot and ArkType keep the rejected data. */
const DATA_PROPERTIES = ["input", "data"];

/** @internal ArkType's schemas are functions. */
export function isStandardSchema(given: unknown): given is StandardSchema {
  const standard = (given as Partial<StandardSchema> | null | undefined)?.["~standard"];
  return standard?.version === 1 && typeof standard.validate === "function";
}

/** @internal Copies a validator's first issues as JSON data of bounded size. */
export function copyIssues(issues: Iterable<unknown>): SchemaIssue[] {
  const copies: SchemaIssue[] = [];
  let characters = 0;
  for (const issue of issues) {
    const copy = copyIssue(Object(issue));
    characters += JSON.stringify(copy).length;
    if (characters > ISSUES_CHARACTERS_MAX && copies.length > 0) break;
    copies.push(copy);
  }
  return copies;
}

function copyIssue(issue: { readonly message?: unknown; readonly path?: unknown }): SchemaIssue {
  const { message, path } = issue;
  const details = Object.entries(issue).filter(
    ([name, value]) => isDetail(value) && !DATA_PROPERTIES.includes(name),
  );
  return {
    ...Object.fromEntries(details),
    // `slice` would create an instance of the validator's own array class.
    path: Array.isArray(path) ? [...path].slice(0, PATH_SEGMENTS_MAX).map(copySegment) : [],
    message: String(message).slice(0, MESSAGE_CHARACTERS_MAX),
  };
}

function isDetail(value: unknown): boolean {
  if (typeof value === "string") return value.length <= NAME_CHARACTERS_MAX;
  return typeof value === "boolean" || Number.isFinite(value);
}

function copySegment(segment: unknown): string | number {
  const key: unknown = Object(segment) === segment ? (segment as { key?: unknown }).key : segment;
  if (Number.isFinite(key)) return key as number;
  return Object(key) === key ? "(object)" : String(key).slice(0, NAME_CHARACTERS_MAX);
}

/** @internal The first issues in one line, for a message. */
export function describeIssues(issues: readonly SchemaIssue[]): string {
  const shown = issues
    .slice(0, 3)
    .map(({ path, message }) => (path.length > 0 ? `${path.join(".")}: ${message}` : message));
  return shown.join("; ") + (issues.length > shown.length ? '; see "issues" for more' : "");
}
