/** Models: modules whose commands change an object in place and return only their result. */

import { isPromise } from "node:util/types";
import type { Key } from "../../base/codec/key.ts";
import { isObject } from "../../base/codec/loan.ts";
import { refuseNewProperties } from "../../base/codec/read-only-types.ts";
import { copyValue } from "../../base/codec/value.ts";
import { RaftKVError } from "../../base/errors.ts";
import type { IndexDeclarations } from "../../base/indexes/definition.ts";
import type { SchemaInput, SchemaOutput, StandardSchema } from "../../base/standard-schema.ts";
import { checkArguments, validateInput } from "../../base/validation.ts";
import type {
  AnyIndexTerms,
  FieldOf,
  IndexTerms,
  OnlyIndexOptions,
} from "../../config/options/index-types.ts";
import { copyInserted, markOwn } from "../../shard/cache/own-value.ts";
import { CONTEXT_MEMBERS, setWorkingValue } from "../../shard/module/command.ts";
import { describeValue, ignoreRejection } from "../../shard/module/describe.ts";
import type { CommandContext, ModelUpgrade, ValuePerKey } from "../../shard/module/module.ts";
import {
  type AnyFunction,
  type CalledAs,
  type CallOf,
  type Definition,
  type ModuleOptions,
  type NamedCalls,
  NamedModule,
  type RetOf,
  readDefinition,
} from "./define-value.ts";
import { upgradeIdOf } from "./fingerprint.ts";
import { ModelSchemas, type Validator } from "./schemas.ts";

/** The last argument of a model's query. It is valid only during the call. */
export interface ModelQueryContext<K = Key>
  extends Readonly<Pick<CommandContext, "now" | "random" | "endsAt">> {
  /** The key of the value. */
  readonly key: K;
  /** `false` if the key was missing, so that the value comes from `initial`. */
  readonly exists: boolean;
}

/** The last argument of a model's command or alarm handler. It is valid only during the call. */
export interface ModelContext<K = Key>
  extends CommandContext,
    Pick<ModelQueryContext<K>, "key" | "exists"> {
  /** Deletes the key when the function returns. A missing key stays missing. */
  delete(): void;
}

/** A value that cannot be modified at any depth. */
export type DeepReadonly<T> = T extends Unstructured
  ? T
  : T extends ReadonlyMap<infer K, infer V>
    ? ReadonlyMap<DeepReadonly<K>, DeepReadonly<V>>
    : T extends ReadonlySet<infer V>
      ? ReadonlySet<DeepReadonly<V>>
      : T extends readonly (infer V)[]
        ? V[] extends T
          ? readonly DeepReadonly<V>[]
          : { readonly [At in keyof T]: DeepReadonly<T[At]> }
        : T extends object
          ? { readonly [Name in keyof T]: DeepReadonly<T[Name]> }
          : T;

/** The reverse of {@link DeepReadonly}. A query's result is a copy, which its caller may modify. */
export type DeepWritable<T> = T extends Unstructured
  ? T
  : T extends ReadonlyMap<infer K, infer V>
    ? Map<DeepWritable<K>, DeepWritable<V>>
    : T extends ReadonlySet<infer V>
      ? Set<DeepWritable<V>>
      : T extends readonly (infer V)[]
        ? V[] extends T
          ? DeepWritable<V>[]
          : { -readonly [At in keyof T]: DeepWritable<T[At]> }
        : T extends object
          ? { -readonly [Name in keyof T]: DeepWritable<T[Name]> }
          : T;

/** Primitives are listed because branded ones also extend `object`. */
type Unstructured =
  string | number | bigint | boolean | Date | RegExp | ArrayBuffer | ArrayBufferView;

/** A command or query, without its schemas. */
type RunOf<Given> = Given extends { readonly run: infer Run } ? Run : Given;

/** A model's functions, as the functions of `defineValue` that they become. */
export type ModelFunctions<Functions, IsQuery = false> = {
  [Name in keyof Functions]: RunOf<Functions[Name]> extends (
    value: never,
    ...rest: infer Rest
  ) => infer Ret
    ? (
        value: never,
        size: never,
        key: never,
        arg: Functions[Name] extends { readonly input: infer Input extends StandardSchema }
          ? SchemaInput<Input>
          : Rest extends []
            ? never
            : Rest[0],
      ) => [
        Functions[Name] extends { readonly output: infer Output extends StandardSchema }
          ? SchemaOutput<Output>
          : IsQuery extends true
            ? DeepWritable<Ret>
            : Ret,
      ]
    : never;
};

/** A command or query with schemas. */
export interface CheckedFunction<Value, Context, Input> {
  /** Parses the argument where the function runs. A bad one fails with `INVALID_ARGUMENT`. */
  readonly input?: Input;
  /** Parses the result on the caller. A bad one fails with `INVALID_VALUE`, after the command. */
  readonly output?: StandardSchema;
  /** The function, which receives the output of `input`. */
  readonly run: (value: Value, arg: SchemaOutput<Input>, context: Context) => unknown;
}

/** A model's commands or queries. `Inputs` has the `input` schema of each, which types its `run`. */
type FunctionsOn<Value, Context, Inputs> = {
  readonly [Name in keyof Inputs]:
    | CallableFunction
    | CheckedFunction<NoInfer<Value>, NoInfer<Context>, Inputs[Name]>;
} & NoInfer<
  Record<
    string,
    | ((value: Value, arg: never, context: Context) => unknown)
    | { readonly input?: StandardSchema; readonly output?: StandardSchema; readonly run: unknown }
  >
>;

/** A model's value: what its schema accepts, or else what `initial` returns. */
type ValueOf<Initial, Schema> = [Schema] extends [StandardSchema] ? SchemaInput<Schema> : Initial;

/** TypeScript widens the literals that `initial` returns before it has inferred the schema. */
type Widened<T> = T extends string
  ? string
  : T extends number
    ? number
    : T extends bigint
      ? bigint
      : T extends boolean
        ? boolean
        : T extends Unstructured
          ? T
          : T extends ReadonlyMap<unknown, unknown>
            ? ReadonlyMap<unknown, unknown>
            : T extends ReadonlySet<unknown>
              ? ReadonlySet<unknown>
              : T extends readonly (infer Item)[]
                ? readonly Widened<Item>[]
                : { [Name in keyof T]: Widened<T[Name]> };

/** The module that `defineModel` returns. */
export type Model<Value, K, Commands, Queries, Indexes = AnyIndexTerms> = ValuePerKey<
  Value,
  K,
  CallOf<Commands>,
  RetOf<Commands[keyof Commands]>,
  CallOf<Queries>,
  RetOf<Queries[keyof Queries]>
> &
  CalledAs<NamedCalls<K, Commands, Queries, Indexes, K>>;

/** The names of the functions that return a promise. */
type AsyncNames<Functions> = {
  [Name in keyof Functions]: RunOf<Functions[Name]> extends (...input: never) => infer Ret
    ? unknown extends Ret
      ? never
      : Ret extends PromiseLike<unknown>
        ? Name
        : never
    : never;
}[keyof Functions];

/** The names of the functions that can return what their `output` does not accept. */
type MismatchedNames<Functions> = {
  [Name in keyof Functions]: Functions[Name] extends {
    readonly output: infer Output extends StandardSchema;
    readonly run: (...input: never) => infer Ret;
  }
    ? [Ret] extends [DeepReadonly<SchemaInput<Output>> | Widened<SchemaInput<Output>>]
      ? never
      : Name
    : never;
}[keyof Functions];

/** Makes a model with such functions fail to compile, with a message that names them. */
type Refused<Reason extends string, Names> = [Names] extends [never]
  ? unknown
  : { readonly [_ in Reason]: Names };

/** The argument of `defineModel`. */
export interface ModelDefinition<
  Initial,
  K,
  Commands,
  Queries,
  Stored,
  Indexes,
  Schema = undefined,
  CommandInputs = unknown,
  QueryInputs = unknown,
> extends ModuleOptions<NoInfer<ValueOf<Initial, Schema>>, NoInfer<K>> {
  /**
   * Checks a stored value after `upgrade`, and the value that a command or alarm leaves. A bad one
   * fails with `INVALID_VALUE`. The schema's output is discarded, so unknown fields are kept.
   */
  readonly schema?: Schema;
  /** The value that a command on a missing key starts from. It must be an object, and is copied. */
  readonly initial: (
    key: K,
  ) => Initial &
    NoInfer<[Schema] extends [StandardSchema] ? Widened<SchemaInput<Schema>> : unknown>;
  /**
   * Converts a stored value to the current shape, before any other function receives it. It must
   * return a current value as it is, and must not modify its argument. The next command stores
   * the result. Hooks and watches receive stored values, typed as this function's parameter.
   */
  readonly upgrade?: (
    stored: Stored,
  ) => NoInfer<[Schema] extends [StandardSchema] ? Widened<SchemaInput<Schema>> : Initial>;
  /** Functions that change the value in place. If one throws, its changes are discarded. */
  readonly commands: Commands &
    FunctionsOn<ValueOf<Initial, Schema>, ModelContext<K>, CommandInputs>;
  /** Functions that read the value. They are not called for a missing key. */
  readonly queries?: Queries &
    FunctionsOn<DeepReadonly<ValueOf<Initial, Schema>>, ModelQueryContext<K>, QueryInputs>;
  /** Changes the value in place when an alarm is due. See `ValuePerKey.alarm`. */
  readonly alarm?: NoInfer<
    (value: ValueOf<Initial, Schema>, name: string, context: ModelContext<K>) => void
  >;
  /** Indexes by name: a list of fields, or `{ fields, unique }`. They see values after `upgrade`. */
  readonly indexes?: Indexes & OnlyIndexOptions<Indexes>;
}

/**
 * Builds a module from an initial value and named functions. Each function receives the value, one
 * argument and a context. Call them as methods of `keyspace.at(key)`, or as for `defineValue`.
 *
 * A command on a missing key creates it, unless the command throws or calls `context.delete()`.
 * Functions must be synchronous and free of side effects, because they may run more than once.
 * A function may be given as `{ input, output, run }`, with schemas for its argument and result.
 * Every call has a load of 1, and every value a size of 1. Followers with the leader's code answer
 * frequent queries themselves; see `RaftOptions.localReads`.
 *
 * @param model - The initial value, commands, queries and indexes. Annotate the key in `initial`
 *   and each function's argument; TypeScript infers the rest.
 * @returns A module for `RaftKV.openKeyspace`.
 * @throws `INVALID_MODULE`, synchronously, if a member is missing, unknown or not a function.
 * @example
 * ```ts
 * const Counter = defineModel({
 *   initial: (_name: string) => ({ total: 0 }),
 *   commands: { add: (counter, by: number) => (counter.total += by) },
 *   queries: { total: (counter) => counter.total },
 * });
 * ```
 */
export function defineModel<
  Initial extends object,
  K = Key,
  Commands = unknown,
  Queries = unknown,
  Schema extends StandardSchema<object, unknown> | undefined = undefined,
  Stored = DeepReadonly<ValueOf<Initial, Schema>>,
  const Indexes extends IndexDeclarations<FieldOf<ValueOf<Initial, Schema>>> = Record<never, never>,
  CommandInputs = unknown,
  QueryInputs = unknown,
>(
  model: ModelDefinition<
    Initial,
    K,
    Commands,
    Queries,
    Stored,
    Indexes,
    Schema,
    CommandInputs,
    QueryInputs
  > &
    NoInfer<
      Refused<"These functions must not be async", AsyncNames<Commands> | AsyncNames<Queries>> &
        Refused<
          "These functions must return what their output accepts",
          MismatchedNames<Commands> | MismatchedNames<Queries>
        >
    >,
): Model<
  [Stored] extends [DeepReadonly<ValueOf<Initial, Schema>>]
    ? ValueOf<Initial, Schema>
    : ValueOf<Initial, Schema> | Stored,
  K,
  ModelFunctions<Commands>,
  ModelFunctions<Queries, true>,
  IndexTerms<ValueOf<Initial, Schema>, Indexes>
> {
  checkArguments(arguments, {
    usage: "defineModel(model)",
    remedy: "Put indexes and other members into the first argument.",
  });
  return validateInput("INVALID_MODULE", "The model", () => {
    const schemas = new ModelSchemas();
    const definition = readDefinition("defineModel", model, {
      callbacks: ["initial", "upgrade"],
      members: ["schema"],
      defaultQueries: {},
      unwrap: (name, given) => schemas.readFunction(name, given),
    });
    schemas.readValueSchema(model.schema);
    const { commands, queries, callbacks } = definition;
    checkMethodNames(definition);
    const sources = [...commands, ...queries, ...Object.entries(callbacks)];
    const queryCode = [callbacks.upgrade, queries];
    return new NamedModule(asValueDefinition(definition, schemas), { sources, schemas, queryCode });
  }) as never;
}

function checkMethodNames({ commands, queries }: Definition): void {
  const shared = [...commands.keys()].find((name) => queries.has(name));
  if (shared !== undefined) {
    const message = `${JSON.stringify(shared)} is both a command and a query of the model. Rename one, because both become methods of at(key).`;
    throw new RaftKVError("INVALID_MODULE", message);
  }
  if (!commands.has("then") && !queries.has("then")) return;
  const message = 'A function of a model cannot be named "then", because await would call it.';
  throw new RaftKVError("INVALID_MODULE", message);
}

/** Gives a model's functions the signatures of `ValuePerKey`. */
function asValueDefinition(
  { commands, queries, callbacks, settings }: Definition,
  { value: check, inputs, outputs }: ModelSchemas,
): Definition {
  const { initial, upgrade, alarm, resolveRestoreConflict: resolve } = callbacks;
  if (initial === undefined) {
    const message =
      "defineModel needs initial, a function that returns a new key's value, such as () => ({ count: 0 }).";
    throw new RaftKVError("INVALID_MODULE", message);
  }
  const current = (stored: unknown) =>
    upgrade === undefined ? stored : checkObject("upgrade", upgrade(stored));
  const load = (stored: unknown, name?: string) => {
    const value = current(stored);
    check?.loaded(stored, value, name);
    return value;
  };
  const toRead = (stored: unknown, name?: string) => {
    const value = load(stored, name);
    return value === stored ? value : withOwnParts(value as object, stored);
  };
  // `upgrade` may put a default into the stored value itself, instead of returning a new one.
  const mayInsert = upgrade !== undefined && settings.copies !== false;
  const asCommand =
    (run: AnyFunction, name?: string): AnyFunction =>
    (stored, _size, key, arg, outer) => {
      const exists = stored !== undefined;
      const context = new Context(outer as CommandContext, key, exists, true);
      const isMarked = mayInsert && isObject(stored);
      if (isMarked) markOwn(stored);
      let value: unknown;
      try {
        value = exists ? load(stored, name) : checkObject("initial", initial(key));
      } catch (failure) {
        if (!exists || check === undefined) throw failure;
        return [deleteUnread(run, arg, context, failure), 1, undefined, 1];
      }
      if (value !== stored || (isMarked && !copyInserted(stored))) {
        // Without the copy, commands would change any default object that is shared between keys.
        value = copyValue(value);
        setWorkingValue(outer as CommandContext, value);
      }
      const result = run(value, arg, context);
      if (context.isDeleted) return [result, 1, undefined, 1];
      // The runner refuses a promise, and handles its rejection.
      if (check !== undefined && !isPromise(result)) check.changed(value as object, name);
      return [result, 1, value, 1];
    };
  const asQuery =
    (run: AnyFunction, name: string): AnyFunction =>
    (stored, _size, key, arg, outer) => {
      const value = toRead(stored, name);
      const result = run(value, arg, new Context(outer as CommandContext, key, true, false));
      // The caller would take it for a missing key.
      if (result === undefined) outputs.get(name)?.parse(result, "result", name);
      return [result, 1];
    };
  const adapted = (functions: Definition["commands"], adapt: typeof asQuery) =>
    new Map(
      [...functions].map(([name, run]) => [
        name,
        withInput(adapt(run, name), inputs.get(name), name),
      ]),
    );
  return {
    commands: adapted(commands, asCommand),
    queries: adapted(queries, asQuery),
    callbacks: {
      ...(alarm && { alarm: asCommand(alarm) }),
      ...(resolve && {
        resolveRestoreConflict: (now, saved, key) => resolve(toRead(now), toRead(saved), key),
      }),
      ...(check && {
        checkImported: (value) => check.check(current(copyValue(value)), "imported value"),
      }),
    },
    settings: {
      ...settings,
      ...(upgrade && {
        modelUpgrade: {
          id: upgradeIdOf(upgrade, settings.version),
          run: current,
          check: (value) => check?.check(value, "new value"),
        } satisfies ModelUpgrade,
      }),
    },
  };
}

function withInput(run: AnyFunction, input: Validator | undefined, name: string): AnyFunction {
  if (input === undefined) return run;
  return (stored, size, key, arg, context) =>
    run(stored, size, key, input.parse(arg, "argument", name), context);
}

/**
 * Runs a command on a key whose value cannot be loaded, and returns its result if it deletes the
 * key without reading the value. Otherwise it throws `failure`.
 */
function deleteUnread(run: AnyFunction, arg: unknown, context: Context, failure: unknown): unknown {
  let isRead = false;
  const trap = () => {
    isRead = true;
    throw failure;
  };
  const value = new Proxy({}, new Proxy({}, { get: () => trap }));
  try {
    const result = run(value, arg, context);
    ignoreRejection(result);
    // The result may contain the value.
    const copy = copyValue(result);
    if (context.isDeleted && !isRead) return copy;
  } catch (thrown) {
    ignoreRejection(thrown);
  }
  throw failure;
}

/**
 * Copies what `upgrade` has added, which may be a default that all keys share. The parts that it
 * took from the stored value are read-only, and may be large.
 */
function withOwnParts(upgraded: object, stored: unknown): object {
  if (Object.getPrototypeOf(upgraded) !== Object.prototype || !isObject(stored))
    return copyValue(upgraded);
  const own: Record<string, unknown> = { ...upgraded };
  for (const name in own) {
    const part = own[name];
    if (!isObject(part) || part === stored || part === Reflect.get(stored, name)) continue;
    if (!Object.values(stored).includes(part)) own[name] = copyValue(part);
  }
  return own;
}

function checkObject(source: "initial" | "upgrade", value: unknown): object {
  if (typeof value === "object" && value !== null && !isPromise(value)) return value;
  ignoreRejection(value);
  throw new Error(
    `${source} must return an object for commands to change in place, not ${describeValue(value)}`,
  );
}

/** Adds the key and `delete` to the context of the call. */
class Context implements ModelContext<unknown> {
  readonly key: unknown;
  readonly exists: boolean;
  isDeleted = false;
  private readonly outer: CommandContext;
  private readonly isCommand: boolean;

  static {
    refuseNewProperties(Context.prototype, CONTEXT_MEMBERS);
  }

  constructor(outer: CommandContext, key: unknown, exists: boolean, isCommand: boolean) {
    this.outer = outer;
    this.key = key;
    this.exists = exists;
    this.isCommand = isCommand;
  }

  /** A getter, so that it can be destructured like the other members. */
  get delete(): () => void {
    return (key: unknown = this.key) => {
      if (key !== this.key)
        throw new Error("context.delete() deletes its own key, and takes no argument");
      if (!this.isCommand) throw new Error("a query cannot delete its key; use a command");
      this.isDeleted = true;
    };
  }

  set delete(_) {
    throw new TypeError("context.delete is a function: call it to delete the key");
  }

  get now(): number {
    return this.outer.now;
  }

  get random(): () => number {
    return this.outer.random;
  }

  get endsAt(): number | undefined {
    return this.outer.endsAt;
  }

  set endsAt(time: number | undefined) {
    this.outer.endsAt = time;
  }

  get alarms(): CommandContext["alarms"] {
    return this.outer.alarms;
  }

  set alarms(alarms: CommandContext["alarms"]) {
    if (!this.isCommand) throw new Error("a query cannot set alarms; use a command");
    this.outer.alarms = alarms;
  }

  get unchanged(): boolean | undefined {
    return this.outer.unchanged;
  }

  set unchanged(isUnchanged: boolean | undefined) {
    if (this.isCommand) this.outer.unchanged = isUnchanged;
  }
}
