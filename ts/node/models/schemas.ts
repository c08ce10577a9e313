/** Runs a model's schemas on arguments, values and results. */

import { isPromise } from "node:util/types";
import { isObject, mutableCopy } from "../../base/codec/loan.ts";
import { copySmall } from "../../base/codec/plain-copy.ts";
import { copyValue } from "../../base/codec/value.ts";
import { type CallOutcome, RaftKVError } from "../../base/errors.ts";
import { copyIssues, isStandardSchema, type StandardSchema } from "../../base/standard-schema.ts";
import { describeInput, noSuchName } from "../../base/validation.ts";
import type { OutputChecks, ResultParser } from "../../calls/call.ts";
import { hasPassed, rememberCheck } from "../../shard/cache/checked-values.ts";
import { WatchedMap } from "../../shard/cache/watched-map.ts";
import { nameIn } from "../../shard/module/call-name.ts";
import { describeThrown, ignoreRejection } from "../../shard/module/describe.ts";
import {
  type SchemaSubject,
  SchemaViolation,
  schemaFailure,
} from "../../shard/module/schema-refusal.ts";

const NOT_SYNCHRONOUS =
  "a schema has returned a promise. Its checks must be synchronous, and must not throw";

const FUNCTION_MEMBERS = ["input", "output", "run"];

/** The converter of Standard JSON Schema, which not every library has. */
interface Convertible {
  readonly jsonSchema?: { input(options: object): unknown };
}

/** A Zod schema's own, synchronous method. */
interface ZodMethods {
  safeParse?(value: unknown): unknown;
}

/** One schema. Some libraries create `~standard` anew on each access. */
export class Validator {
  private readonly standard: StandardSchema["~standard"] & Convertible;
  private readonly zod: ZodMethods | undefined;
  private text: string | undefined;

  constructor(schema: StandardSchema) {
    this.standard = schema["~standard"];
    this.zod = this.standard.vendor === "zod" ? (schema as ZodMethods) : undefined;
  }

  /** Returns the schema's output. @throws {SchemaViolation}, or what the schema throws */
  parse(value: unknown, subject: SchemaSubject, name: string | undefined): unknown {
    const result = this.standard.validate(value) as { value?: unknown; issues?: unknown[] };
    if (result.issues) throw new SchemaViolation(subject, name, copyIssues(result.issues));
    if (result.value !== undefined || !isPromise(result)) return result.value;
    ignoreRejection(result);
    this.rethrowHidden(value);
    throw new Error(NOT_SYNCHRONOUS);
  }

  /** Zod turns a check's exception into a rejected promise, except in its own methods. */
  private rethrowHidden(value: unknown): void {
    try {
      this.zod?.safeParse?.(value);
    } catch (thrown) {
      if (Object(thrown).constructor?.name !== "$ZodAsyncError") throw thrown;
    }
  }

  /** The library, and the structure as far as JSON Schema can express it. */
  describe(): string {
    this.text ??= `${this.standard.vendor}${this.structure()}`;
    return this.text;
  }

  private structure(): string {
    try {
      const converted = this.standard.jsonSchema?.input({ target: "draft-2020-12" });
      // A default may be generated, and then differs between nodes.
      return (
        JSON.stringify(converted, (name, part) => (name === "default" ? undefined : part)) ?? ""
      );
    } catch {
      return "";
    }
  }
}

/** The schema of a model's values. It only checks: its output is discarded. */
export class ValueCheck {
  readonly validator: Validator;
  /** Marks a value whose upgraded form has passed. That the value itself has is no proof. */
  private readonly upgraded = {};

  constructor(validator: Validator) {
    this.validator = validator;
  }

  /** Checks `current`, the upgraded form of `stored`, unless that has passed before. */
  loaded(stored: unknown, current: unknown, name: string | undefined): void {
    const passed = current === stored ? this : this.upgraded;
    if (isObject(stored) && hasPassed(stored, passed)) return;
    this.check(current, "stored value", name);
    if (isObject(stored)) rememberCheck(stored, passed);
  }

  /** Checks the value that a command or an alarm leaves. */
  changed(value: object, name: string | undefined): void {
    this.check(value, "new value", name);
    rememberCheck(value, this);
  }

  /** The schema gets a copy, because it may fill in defaults or strip fields in place. */
  check(value: unknown, subject: SchemaSubject, name?: string): void {
    const small = copySmall(value);
    if (small !== undefined) this.validator.parse(small, subject, name);
    else
      WatchedMap.inspect(() => this.validator.parse(mutableCopy(value as object), subject, name));
  }
}

/** The schemas of a model. Its commands and queries have distinct names. */
export class ModelSchemas implements OutputChecks {
  value: ValueCheck | undefined;
  readonly inputs = new Map<unknown, Validator>();
  readonly outputs = new Map<unknown, Validator>();

  get hasOutputs(): boolean {
    return this.outputs.size > 0;
  }

  /** Takes the model's `schema`, if any. @throws `INVALID_MODULE` */
  readValueSchema(schema: unknown): void {
    if (schema !== undefined)
      this.value = new ValueCheck(validatorOf("The model's schema", schema));
  }

  /** Takes the schemas of `{ input, output, run }`, and returns `run`. @throws `INVALID_MODULE` */
  readFunction(name: string, given: Readonly<Record<string, unknown>>): unknown {
    const { input, output, run } = given;
    const unknown = Object.keys(given).find((member) => !FUNCTION_MEMBERS.includes(member));
    if (unknown !== undefined) {
      const message = `In ${name}: ${noSuchName("member", unknown, FUNCTION_MEMBERS)}`;
      throw new RaftKVError("INVALID_MODULE", message);
    }
    if (typeof run !== "function") {
      const message = `${name}.run must be a function, not ${describeInput(run)}.`;
      throw new RaftKVError("INVALID_MODULE", message);
    }
    if (input !== undefined) this.inputs.set(name, validatorOf(`${name}.input`, input));
    if (output !== undefined) this.outputs.set(name, validatorOf(`${name}.output`, output));
    return run;
  }

  /** Checks a call's argument before it is sent. @throws `INVALID_ARGUMENT` */
  checkArgument(keyspace: string, call: unknown): void {
    const name = nameIn(call) as string;
    const argument = typeof call === "string" ? undefined : (call as Record<string, unknown>)[name];
    try {
      this.inputs.get(name)?.parse(copyValue(argument), "argument", name);
    } catch (thrown) {
      // The shards report a schema that throws, as for any command.
      if (!SchemaViolation.is(thrown)) return;
      const { code, message, details } = schemaFailure(keyspace, undefined, thrown);
      throw new RaftKVError(code, message, { keyspace, ...details });
    }
  }

  parserOf(keyspace: string, call: unknown): ResultParser | undefined {
    const name = nameIn(call);
    const validator = this.outputs.get(name);
    if (validator === undefined) return undefined;
    return (result, key, outcome) => {
      try {
        return validator.parse(result, "result", name);
      } catch (thrown) {
        throw invalidResult(thrown, { keyspace, key, function: name, outcome });
      }
    };
  }

  /** One text for each schema, for comparing the code of nodes. */
  describe(): string[] {
    const named = (role: string, validators: ReadonlyMap<unknown, Validator>) =>
      [...validators].map(([name, validator]) => `${name}.${role}:${validator.describe()}`);
    const value = this.value === undefined ? [] : [`schema:${this.value.validator.describe()}`];
    return [...value, ...named("input", this.inputs), ...named("output", this.outputs)];
  }
}

function validatorOf(subject: string, given: unknown): Validator {
  if (isStandardSchema(given)) return new Validator(given);
  const message = `${subject} must be a Standard Schema, such as one of Zod, Valibot or ArkType, not ${describeInput(given)}.`;
  throw new RaftKVError("INVALID_MODULE", message);
}

interface ResultSite {
  readonly keyspace: string;
  readonly key: unknown;
  readonly function: string | undefined;
  readonly outcome: CallOutcome;
}

/** A schema that throws has not accepted the result either, and the caller needs the outcome. */
function invalidResult(thrown: unknown, site: ResultSite): RaftKVError {
  const cause = SchemaViolation.is(thrown) ? undefined : thrown;
  const violation = SchemaViolation.is(thrown)
    ? thrown
    : new SchemaViolation("result", site.function, [{ path: [], message: describeThrown(thrown) }]);
  const { code, message, details } = schemaFailure(site.keyspace, site.key, violation);
  const warning = site.outcome === "applied" ? ". The command was applied: do not repeat it" : "";
  return new RaftKVError(code, message + warning, { ...site, ...details, cause });
}
