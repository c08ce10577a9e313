/**
 * Modules built from named functions. A call is `{ add: 5 }`, or `"reset"` without an argument.
 * That encoding is stored in logs and must not change.
 */
import { RaftKVError } from "../../base/errors.ts";
import { describeInput, isRecord, noSuchName, validateInput } from "../../base/validation.ts";
import type {
  CommandContext,
  CommandOutcome,
  QueryOutcome,
  ValuePerKey,
} from "../../shard/module/module.ts";
import type { CallOptions, CommandOptions } from "./call-options.ts";
import type { ListEntry, ListOptions, ListPage } from "./list-options.ts";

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
export type ExactList<Key, Queries> = {
  [Name in keyof Queries]: (
    list: (
      options: ListOptions & { readonly query: NamedCall<Name, Queries[Name]> },
    ) => Promise<ListPage<Key, RetOf<Queries[Name]>>>,
  ) => void;
}[keyof Queries] extends (list: infer Each) => void
  ? Each
  : never;

/** A keyspace's `entries`, with one overload per named query. */
export type ExactEntries<Key, Queries> = {
  [Name in keyof Queries]: (
    entries: (
      options: ListOptions & { readonly query: NamedCall<Name, Queries[Name]> },
    ) => AsyncGenerator<ListEntry<Key, RetOf<Queries[Name]>>, void, undefined>,
  ) => void;
}[keyof Queries] extends (entries: infer Each) => void
  ? Each
  : never;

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
 * @param functions - The named commands and queries, and an optional alarm handler.
 * @returns A module for `RaftKV.openKeyspace`.
 * @throws `INVALID_MODULE`, synchronously, if a member is not a function.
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
export function defineValue<Value, Key, Commands, Queries>(functions: {
  readonly commands: Commands & Readonly<Record<string, CommandFunction<Value, Key>>>;
  readonly queries: Queries & Readonly<Record<string, QueryFunction<Value, Key>>>;
  /** The alarm handler. See `ValuePerKey.alarm`. */
  readonly alarm?: NonNullable<ValuePerKey<Value, Key>["alarm"]>;
  /** See `ValuePerKey.copies`. */
  readonly copies?: boolean | undefined;
  /** See `ValuePerKey.version`. */
  readonly version?: string | number | undefined;
}): ValuePerKey<
  Value,
  Key,
  { [Name in keyof Commands]: NamedCall<Name, Commands[Name]> }[keyof Commands],
  RetOf<Commands[keyof Commands]>,
  { [Name in keyof Queries]: NamedCall<Name, Queries[Name]> }[keyof Queries],
  RetOf<Queries[keyof Queries]>
> &
  CalledAs<{
    readonly command: ExactCall<Key, Commands, never, CommandOptions>;
    readonly query: ExactCall<Key, Queries, undefined>;
    readonly list: ExactList<Key, Queries>;
    readonly entries: ExactEntries<Key, Queries>;
    /** Types the results of calls in transactions. It never exists at run time. */
    readonly "~functions"?: { readonly command: Commands; readonly query: Queries };
  }> {
  return validateInput("INVALID_MODULE", "The module", () => new NamedModule(functions)) as never;
}

/** Validates calls before they are sent. */
export interface CallCheck {
  /** @throws `INVALID_ARGUMENT` when a call names none of the module's functions */
  check(call: unknown): void;
}

/** The call validators of a `defineValue` module, or `undefined` for other modules. */
export function callChecks(
  module: ValuePerKey,
): { readonly commands: CallCheck; readonly queries: CallCheck } | undefined {
  return module instanceof NamedModule ? module : undefined;
}

/** A module's commands and queries by name, for comparing the code of nodes. */
export function functionsOf(module: ValuePerKey): (readonly [name: unknown, run: unknown])[] {
  if (module instanceof NamedModule) return [...module.commands.byName, ...module.queries.byName];
  return Object.entries({ command: module.command, query: module.query });
}

type Run<Outcome> = (
  value: unknown,
  size: number,
  key: unknown,
  arg: unknown,
  context: CommandContext,
) => Outcome;

/** The module that `defineValue` returns. */
class NamedModule implements ValuePerKey {
  readonly commands: Functions<CommandOutcome<unknown, unknown>>;
  readonly queries: Functions<QueryOutcome<unknown>>;
  readonly alarm?: NonNullable<ValuePerKey["alarm"]>;
  readonly copies: boolean | undefined;
  readonly version: ValuePerKey["version"];

  constructor(given: unknown) {
    const members = Object(given) as Readonly<Record<string, unknown>>;
    const { commands, queries, alarm, copies, version } = members;
    this.commands = new Functions("command", commands);
    this.queries = new Functions("query", queries);
    this.copies = copies as boolean | undefined;
    this.version = version as ValuePerKey["version"];
    if (alarm === undefined) return;
    if (typeof alarm !== "function") {
      const message = `The alarm passed to defineValue must be a function, not ${describeInput(alarm)}.`;
      throw new RaftKVError("INVALID_MODULE", message);
    }
    this.alarm = alarm as NonNullable<ValuePerKey["alarm"]>;
  }

  command: Run<CommandOutcome<unknown, unknown>> = (value, size, key, call, context) =>
    this.commands.find(call)(value, size, key, argumentIn(call), context);

  query: Run<QueryOutcome<unknown>> = (value, size, key, call, context) =>
    this.queries.find(call)(value, size, key, argumentIn(call), context);
}

/** The commands or the queries of a module, by their names. */
class Functions<Outcome> implements CallCheck {
  private readonly kind: "command" | "query";
  /** A `Map`, so that inherited names such as `constructor` do not match. */
  readonly byName: ReadonlyMap<unknown, Run<Outcome>>;

  constructor(kind: "command" | "query", given: unknown) {
    this.kind = kind;
    const functions = isRecord(given) ? Object.entries(given) : [];
    const wrong = functions.find(([, it]) => typeof it !== "function");
    if (!isRecord(given) || wrong !== undefined) {
      const problem = wrong
        ? `${wrong[0]} is ${describeInput(wrong[1])}`
        : `it is ${describeInput(given)}`;
      const message = `defineValue takes an object with a function for each ${kind}: ${problem}.`;
      throw new RaftKVError("INVALID_MODULE", message);
    }
    this.byName = new Map(functions as [string, Run<Outcome>][]);
  }

  /** The function that a call in the log names. */
  find(call: unknown): Run<Outcome> {
    const name = nameIn(call);
    const named = this.byName.get(name);
    if (named !== undefined) return named;
    throw new Error(
      `this program has no ${this.kind} ${describeInput(name ?? call)}. Keep the functions of all that was ` +
        "ever sent, and bring new ones to every node before they are called",
    );
  }

  check(call: unknown): void {
    const { kind, byName } = this;
    const name = validateInput("INVALID_ARGUMENT", `The ${kind}`, () => nameIn(call));
    if (byName.has(name)) return;
    const message =
      name === undefined
        ? `A ${kind} is { name: argument }, or the name alone, and not ${describeInput(call)}.`
        : noSuchName(kind, name, [...byName.keys()] as string[]);
    throw new RaftKVError("INVALID_ARGUMENT", message);
  }
}

/** The function name in a call: the string itself, or the object's only key. */
function nameIn(call: unknown): string | undefined {
  if (typeof call === "string") return call;
  if (!isRecord(call)) return undefined;
  const names = Object.keys(call);
  return names.length === 1 ? names[0] : undefined;
}

function argumentIn(call: unknown): unknown {
  return typeof call === "string" ? undefined : Object.values(call as object)[0];
}
