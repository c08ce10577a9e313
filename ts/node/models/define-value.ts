/**
 * Modules built from named functions. A call is `{ add: 5 }`, or `"reset"` without an argument.
 * That encoding is stored in logs and must not change.
 */

import type { Key as AnyKey } from "../../base/codec/key.ts";
import { RaftKVError } from "../../base/errors.ts";
import type { IndexDeclarations } from "../../base/indexes/definition.ts";
import {
  checkArguments,
  describeInput,
  isRecord,
  noSuchName,
  validateInput,
} from "../../base/validation.ts";
import type { OutputChecks } from "../../calls/call.ts";
import type { CallOptions, CommandOptions } from "../../config/options/call-options.ts";
import type {
  AnyIndexTerms,
  FieldOf,
  IndexTerms,
  OnlyIndexOptions,
} from "../../config/options/index-types.ts";
import type { ListEntry, ListOptions, ListPage } from "../../config/options/list-options.ts";
import type { WaitOptions } from "../../config/options/wait-options.ts";
import { nameIn } from "../../shard/module/call-name.ts";
import type {
  CommandContext,
  CommandOutcome,
  QueryOutcome,
  ValuePerKey,
} from "../../shard/module/module.ts";
import { type ParameterUse, parameterUse } from "./parameter-use.ts";
import type { ModelSchemas } from "./schemas.ts";

/** A named command: `ValuePerKey.command` with its own argument type. */
export type CommandFunction<Value, Key> = (
  previous: Value | undefined,
  size: number,
  key: Key,
  arg: never,
  context: CommandContext,
) => CommandOutcome<Value, unknown>;

/** A named query: `ValuePerKey.query` with its own argument type. */
export type QueryFunction<Value, Key> = (
  value: Value,
  size: number,
  key: Key,
  arg: never,
  context: CommandContext,
) => QueryOutcome<unknown>;

/** A call of a named function: `{ name: argument }`, or the name if it needs no argument. */
export type NamedCall<Name, Named> = Named extends (...input: infer Input) => unknown
  ? Input extends readonly [unknown?, unknown?, unknown?]
    ? Name
    : [ArgumentOf<Named>] extends [never]
      ? Name
      :
          | { readonly [N in Name & string]: ArgumentOf<Named> }
          | (undefined extends ArgumentOf<Named> ? Name : never)
  : never;

/** The argument of a command or query. */
export type ArgumentOf<Named> = Named extends (
  value: never,
  size: never,
  key: never,
  arg: infer Arg,
  context: never,
) => unknown
  ? Arg
  : never;

/** The result type of a command or query. */
export type RetOf<Named> = Named extends (...input: never) => readonly [infer Ret, ...unknown[]]
  ? Ret
  : never;

/**
 * A keyspace's `command` or `query`, with one overload per named function. Each resolves to that
 * function's result, or to `Missing` if the key does not exist.
 */
export type ExactCall<Key, Functions, Missing, Options = CallOptions> = {
  [Name in keyof Functions]: (
    call: (
      key: Key,
      arg: NamedCall<Name, Functions[Name]>,
      options?: Options,
    ) => Promise<RetOf<Functions[Name]> | Missing>,
  ) => void;
}[keyof Functions] extends (call: infer Each) => void
  ? Each
  : never;

/** A keyspace's `list`, with one overload per named query. */
export type ExactList<Key, Queries, Selected = AnyKey> = {
  [Name in keyof Queries]: (
    list: (
      options: ListOptions<Selected> & { readonly query: NamedCall<Name, Queries[Name]> },
    ) => Promise<ListPage<Key, RetOf<Queries[Name]>>>,
  ) => void;
}[keyof Queries] extends (list: infer Each) => void
  ? Each
  : never;

/** A keyspace's `entries`, with one overload per named query. */
export type ExactEntries<Key, Queries, Selected = AnyKey> = {
  [Name in keyof Queries]: (
    entries: (
      options: ListOptions<Selected> & { readonly query: NamedCall<Name, Queries[Name]> },
    ) => AsyncGenerator<ListEntry<Key, RetOf<Queries[Name]>>, void, undefined>,
  ) => void;
}[keyof Queries] extends (entries: infer Each) => void
  ? Each
  : never;

/** The result of the function that a call names. */
export type ResultOf<Functions, Call> = RetOf<
  Functions[(Call extends string ? Call : keyof Call) & keyof Functions]
>;

/** Every valid call of these functions. */
export type CallOf<Functions> = {
  [Name in keyof Functions]: NamedCall<Name, Functions[Name]>;
}[keyof Functions];

/** Named functions as methods. Each takes the function's argument, and then the call's options. */
export type MethodsOf<Functions, Missing, Options> = {
  readonly [Name in keyof Functions]: (
    ...input: Name extends NamedCall<Name, Functions[Name]>
      ? [NamedCall<Name, Functions[Name]>] extends [Name]
        ? [arg?: undefined, options?: Options]
        : [arg?: ArgumentOf<Functions[Name]>, options?: Options]
      : [arg: ArgumentOf<Functions[Name]>, options?: Options]
  ) => Promise<RetOf<Functions[Name]> | Missing>;
};

/** The methods that a module with named functions adds to its keyspace, or types more exactly. */
export interface NamedCalls<Key, Commands, Queries, Indexes = AnyIndexTerms, Selected = AnyKey> {
  readonly command: ExactCall<Key, Commands, never, CommandOptions>;
  readonly query: ExactCall<Key, Queries, undefined>;
  readonly list: ExactList<Key, Queries, Selected>;
  readonly entries: ExactEntries<Key, Queries, Selected>;
  /** See `Keyspace.queryMany`. */
  queryMany<const Call extends CallOf<Queries>>(
    keys: readonly Key[],
    arg: Call,
    options?: CallOptions,
  ): Promise<(ResultOf<Queries, Call> | undefined)[]>;
  /** See `Keyspace.waitFor`. */
  waitFor<const Call extends CallOf<Queries>>(
    key: Key,
    arg: Call,
    condition: (answer: ResultOf<Queries, Call> | undefined) => unknown,
    options?: WaitOptions<ResultOf<Queries, Call> | undefined>,
  ): Promise<ResultOf<Queries, Call> | undefined>;
  /**
   * Returns the commands and queries of one key as methods. It makes no call itself.
   *
   * @param key - The key, which need not exist.
   * @returns Methods that take the function's argument, and the options of `command` or `query`.
   * @example
   * ```ts
   * await counters.at("sales").add(1, { id: "order-17" });
   * ```
   */
  at(
    key: Key,
  ): MethodsOf<Commands, never, CommandOptions> & MethodsOf<Queries, undefined, CallOptions>;
  /** Types the results of calls in transactions. It never exists at run time. */
  readonly "~functions"?: { readonly command: Commands; readonly query: Queries };
  /** Types prefixes, ranges and indexes. It never exists at run time. */
  readonly "~selectors"?: { readonly key: Selected; readonly indexes: Indexes };
}

/** The options that `defineValue` and `defineModel` pass on to the module as they are. */
export interface ModuleOptions<Value, Key>
  extends Pick<ValuePerKey<Value, Key>, "kind" | "version" | "copies"> {
  /** Chooses the value to keep when a restore finds another one, as in `ValuePerKey`. */
  readonly resolveRestoreConflict?: NonNullable<ValuePerKey<Value, Key>["resolveRestoreConflict"]>;
}

/** Carries a module's call signatures for the compiler. The property never exists at run time. */
export interface CalledAs<Calls> {
  readonly "~calls"?: Calls;
}

/**
 * Builds a module from one function per command and query. The functions have the signatures of
 * `ValuePerKey.command` and `query`, and are called by name: `keyspace.command(key, { add: 5 })` or
 * `keyspace.query(key, "total")`. For type inference, annotate every argument, and the value and
 * key where they first occur.
 *
 * @param functions - The named commands and queries, and the optional members of `ValuePerKey`.
 * @returns A module for `RaftKV.openKeyspace`.
 * @throws `INVALID_MODULE`, synchronously, if a member is unknown or is not a function.
 * @example
 * ```ts
 * const Counter = defineValue({
 *   commands: {
 *     // Returns [result, load, next value, size].
 *     add: (count: number | undefined, _size: number, _key: string, by: number) => {
 *       const next = (count ?? 0) + by;
 *       return [next, 1, next, 8] as const;
 *     },
 *   },
 *   // Returns [result, load].
 *   queries: { total: (count: number) => [count, 1] as const },
 * });
 * ```
 */
export function defineValue<
  Value,
  Key,
  Commands,
  Queries,
  const Indexes extends IndexDeclarations<FieldOf<Value>> = Record<never, never>,
>(
  functions: ModuleOptions<Value, Key> & {
    readonly commands: Commands & Readonly<Record<string, CommandFunction<Value, Key>>>;
    readonly queries: Queries & Readonly<Record<string, QueryFunction<Value, Key>>>;
    /** The alarm handler. See `ValuePerKey.alarm`. */
    readonly alarm?: NonNullable<ValuePerKey<Value, Key>["alarm"]>;
    /** See `ValuePerKey.indexes`. */
    readonly indexes?: Indexes & OnlyIndexOptions<Indexes>;
  },
): ValuePerKey<
  Value,
  Key,
  CallOf<Commands>,
  RetOf<Commands[keyof Commands]>,
  CallOf<Queries>,
  RetOf<Queries[keyof Queries]>
> &
  CalledAs<NamedCalls<Key, Commands, Queries, IndexTerms<Value, Indexes>>> {
  checkArguments(arguments, {
    usage: "defineValue(functions)",
    remedy: "Put indexes and other members into the first argument.",
  });
  return validateInput(
    "INVALID_MODULE",
    "The module",
    () => new NamedModule(readDefinition("defineValue", functions)),
  ) as never;
}

/** Validates calls before they are sent. */
export interface CallCheck {
  /** @throws `INVALID_ARGUMENT` when a call names none of the module's functions */
  check(call: unknown): void;
}

/** What a caller checks of a module with named functions. */
export interface CallChecks {
  readonly commands: CallCheck;
  readonly queries: CallCheck;
  readonly schemas: ModelSchemas | undefined;
  /** Set if any function has an `output` schema. */
  readonly outputs: OutputChecks | undefined;
}

/** The checks of a module with named functions, or `undefined` for other modules. */
export function callChecks(module: ValuePerKey): CallChecks | undefined {
  return module instanceof NamedModule ? module : undefined;
}

/** A module's commands and queries by name, for comparing the code of nodes. */
export function functionsOf(module: ValuePerKey): Source[] {
  if (module instanceof NamedModule) return [...module.sources];
  return Object.entries({ command: module.command, query: module.query });
}

type Run<Outcome> = (
  value: unknown,
  size: number,
  key: unknown,
  arg: unknown,
  context: CommandContext,
) => Outcome;

/** A function that the application wrote, with its name. */
type Source = readonly [name: unknown, run: unknown];

/** A function of a definition whose signature is not known yet. */
export type AnyFunction = (...input: unknown[]) => unknown;

/** The checked argument of `defineValue` or `defineModel`. */
export interface Definition {
  readonly commands: ReadonlyMap<string, AnyFunction>;
  readonly queries: ReadonlyMap<string, AnyFunction>;
  /** The optional functions, such as `alarm`. */
  readonly callbacks: Readonly<Record<string, AnyFunction>>;
  /** The other members, which `openKeyspace` validates. */
  readonly settings: Readonly<Record<string, unknown>>;
}

const CALLBACKS = ["alarm", "resolveRestoreConflict"];
const SETTINGS = ["kind", "version", "copies", "indexes"];

/** What `defineModel` accepts beyond `defineValue`. */
export interface DefinitionExtras {
  readonly callbacks?: readonly string[];
  /** The members that the caller reads itself. */
  readonly members?: readonly string[];
  readonly defaultQueries?: object;
  /** Returns the function of a command or query that is given as an object. */
  readonly unwrap?: (name: string, given: Readonly<Record<string, unknown>>) => unknown;
}

/** Checks the members of a definition, so that none is ignored. @throws `INVALID_MODULE` */
export function readDefinition(
  caller: string,
  given: unknown,
  extras: DefinitionExtras = {},
): Definition {
  const members = Object(given) as Readonly<Record<string, unknown>>;
  const callbackNames = [...(extras.callbacks ?? []), ...CALLBACKS];
  const known = ["commands", "queries", ...(extras.members ?? []), ...callbackNames, ...SETTINGS];
  const defined = (names: readonly string[]) =>
    names.flatMap((name) => (members[name] === undefined ? [] : [[name, members[name]] as const]));
  const own = isRecord(given) ? defined(Object.keys(given)) : [];
  const unknown = own.find(([name]) => !known.includes(name));
  if (unknown !== undefined) {
    throw new RaftKVError("INVALID_MODULE", noSuchName(`${caller} option`, unknown[0], known));
  }
  const commands = readFunctions(caller, "command", members.commands, extras);
  const queries = readFunctions(caller, "query", members.queries ?? extras.defaultQueries, extras);
  const callbacks = defined(callbackNames);
  for (const [name, callback] of callbacks) {
    if (typeof callback === "function") continue;
    const message = `The ${name} passed to ${caller} must be a function, not ${describeInput(callback)}.`;
    throw new RaftKVError("INVALID_MODULE", message);
  }
  return {
    commands,
    queries,
    callbacks: Object.fromEntries(callbacks) as Definition["callbacks"],
    settings: Object.fromEntries(defined(SETTINGS)),
  };
}

function readFunctions(
  caller: string,
  kind: string,
  given: unknown,
  { unwrap }: DefinitionExtras,
): Map<string, AnyFunction> {
  const functions = Object.entries(isRecord(given) ? given : {}).map(
    ([name, it]) => [name, unwrap && isRecord(it) ? unwrap(name, it) : it] as const,
  );
  const wrong = functions.find(([, it]) => typeof it !== "function");
  if (isRecord(given) && wrong === undefined) return new Map(functions as [string, AnyFunction][]);
  const problem = wrong
    ? `${wrong[0]} is ${describeInput(wrong[1])}`
    : `it is ${describeInput(given)}`;
  const message = `${caller} takes an object with a function for each ${kind}: ${problem}.`;
  throw new RaftKVError("INVALID_MODULE", message);
}

/** What the application wrote of a model. */
interface ModelCode {
  readonly sources: readonly Source[];
  readonly schemas: ModelSchemas;
  readonly queryCode: readonly unknown[];
}

/** The module that `defineValue` and `defineModel` return. */
export class NamedModule implements ValuePerKey {
  readonly commands: Functions<CommandOutcome<unknown, unknown>>;
  readonly queries: Functions<QueryOutcome<unknown>>;
  /** What the application wrote, which differs from what runs if that is a wrapper. */
  readonly sources: readonly Source[];
  readonly schemas: ModelSchemas | undefined;
  readonly outputs: OutputChecks | undefined;

  /** The position of the call's argument among the parameters of the `sources`. */
  private readonly argumentAt: number;
  private readonly modelQueryCode: ModelCode["queryCode"] | undefined;

  constructor(definition: Definition, model?: ModelCode) {
    const { commands, queries, callbacks, settings } = definition;
    const { sources, schemas, queryCode } = model ?? {};
    this.modelQueryCode = queryCode;
    this.commands = new Functions("command", commands);
    this.queries = new Functions("query", queries);
    this.sources = sources ?? [...commands, ...queries];
    this.schemas = schemas;
    this.outputs = schemas?.hasOutputs ? schemas : undefined;
    this.argumentAt = sources === undefined ? 3 : 1;
    Object.assign(this, callbacks, settings);
  }

  /** A getter, so that a spread copy with another `command` does not inherit it. */
  get hasNamedCalls(): boolean {
    return true;
  }

  /** A getter for the same reason. */
  get queryCode(): readonly unknown[] | undefined {
    return this.modelQueryCode;
  }

  /** What the command or query of this name does with the call's argument. */
  argumentUse(name: string): ParameterUse {
    const source = this.sources.find(([it]) => it === name);
    const isChecked = this.schemas?.inputs.has(name);
    return source === undefined || isChecked ? "used" : parameterUse(source[1], this.argumentAt);
  }

  command: Run<CommandOutcome<unknown, unknown>> = (value, size, key, call, context) =>
    this.commands.run(value, size, key, call, context);

  query: Run<QueryOutcome<unknown>> = (value, size, key, call, context) =>
    this.queries.run(value, size, key, call, context);
}

/** The commands or the queries of a module, by their names. */
class Functions<Outcome> implements CallCheck {
  private readonly kind: "command" | "query";
  private readonly subject: string;
  /** A `Map`, so that inherited names such as `constructor` do not match. */
  readonly byName: ReadonlyMap<unknown, Run<Outcome>>;

  constructor(kind: "command" | "query", byName: ReadonlyMap<string, AnyFunction>) {
    this.kind = kind;
    this.subject = `The ${kind}`;
    this.byName = byName as ReadonlyMap<unknown, Run<Outcome>>;
  }

  /** Runs the function that a call in the log names. */
  run(value: unknown, size: number, key: unknown, call: unknown, context: CommandContext): Outcome {
    const name = nameIn(call);
    const named = this.byName.get(name);
    if (named !== undefined) {
      const arg =
        typeof call === "string" ? undefined : (call as Record<string, unknown>)[name as string];
      return named(value, size, key, arg, context);
    }
    throw new Error(
      `this program has no ${this.kind} ${describeInput(name ?? call)}. Keep the functions of all that was ` +
        "ever sent, and bring new ones to every node before they are called",
    );
  }

  check(call: unknown): void {
    const name = validateInput("INVALID_ARGUMENT", this.subject, () => nameIn(call));
    if (!this.byName.has(name)) throw new RaftKVError("INVALID_ARGUMENT", this.problem(call, name));
  }

  private problem(call: unknown, name: string | undefined): string {
    const { kind, byName } = this;
    if (name !== undefined) return noSuchName(kind, name, [...byName.keys()] as string[]);
    const names = isRecord(call) ? Object.keys(call) : [];
    if (names.length < 2)
      return `A ${kind} is { name: argument }, or the name alone, and not ${describeInput(call)}.`;
    const [first, second] = names.map((it) => describeInput(it));
    const listed = names.length === 2 ? `${first} and ${second}` : `such as ${first} and ${second}`;
    return `A ${kind} is { name: argument } with one name, but this one has ${names.length} names, ${listed}. Make one call for each, or combine them with atomic().`;
  }
}
