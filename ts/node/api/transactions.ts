/** The API of transactions across keys. */

import { copyKey, type Key } from "../../base/codec/key.ts";
import { decodeValue, encodeWithin } from "../../base/codec/value.ts";
import { RaftKVError } from "../../base/errors.ts";
import { TRANSACTION_BYTES_MAX } from "../../base/limits.ts";
import { describeInput } from "../../base/validation.ts";
import { guardArguments, throws } from "../../calls/argument-guards.ts";
import { type CallTarget, DEFAULT_CALL_MS, refuse } from "../../calls/call.ts";
import type { NamedKey } from "../../calls/transactions/call-order.ts";
import { preparedJobOf } from "../../calls/transactions/jobs.ts";
import { tooManyBytes } from "../../calls/transactions/plan.ts";
import {
  AtomicRun,
  type CallbackRun,
  type FailedCheck,
  type TransactionCall,
  type TransactionPorts,
  type TransactionSettings,
} from "../../calls/transactions/run.ts";
import {
  resolveTransactionOptions,
  type TransactionOptions,
} from "../../config/options/call-options.ts";
import type { MethodsOf, ResultOf } from "../models/define-value.ts";
import { COMMAND_TRACES } from "../traces.ts";
import { Keyspace } from "./keyspace.ts";
import type { NodeOrClient } from "./keyspace-resolver.ts";
import type { Carried } from "./keyspace-types.ts";
import { NamedKeyspace } from "./named-keyspace.ts";

const OPTIONS_REMEDY = "Pass options such as an id to transaction().";

/** A keyspace in a transaction: its handle, or its name for untyped calls. */
export type TransactionKeyspace =
  string | Pick<Keyspace<Key, unknown, unknown, unknown, unknown>, "name" | "shards">;

/** The key, argument and result types of a keyspace's calls. */
export type CallTypes<Space> =
  Space extends Keyspace<infer K, infer Command, infer Ret, infer Query, infer QueryRet>
    ? { key: K; command: Command; commandResult: Ret; query: Query; queryResult: QueryRet }
    : { key: Key; command: unknown; commandResult: unknown; query: unknown; queryResult: unknown };

/** The result of a call. For a module from `defineValue`, it is that of the named function. */
export type CallResult<Space, Kind extends "command" | "query", Arg> = Space extends {
  readonly "~functions"?: infer Functions;
}
  ? Functions extends { readonly [It in Kind]: infer Named }
    ? ResultOf<Named, Arg>
    : CallTypes<Space>[`${Kind}Result`]
  : CallTypes<Space>[`${Kind}Result`];

/** The functions of one key in a transaction. Unlike those of `keyspace.at`, they take no options. */
export type TransactionMethods<Space> = MethodsOf<
  Carried<Space, "~functions", "command", never>,
  never,
  never
> &
  MethodsOf<Carried<Space, "~functions", "query", never>, undefined, never>;

/**
 * The results of an operation that has just been started. A variable of its type also accepts the
 * longer operations, so it can be extended in a loop.
 */
export type NoResults = unknown[] & { readonly "~none"?: true };

/** The results after one more call: a longer tuple in a chain, otherwise a list. */
export type WithResult<Results extends unknown[], Result> = "~none" extends keyof Results
  ? [Result]
  : number extends Results["length"]
    ? (Results[number] | Result)[]
    : [...Results, Result];

/** @internal A node's transactions, as the API sees them. */
export interface TransactionHost extends TransactionPorts {
  readonly endpoint: NodeOrClient;
  /** The handle of a keyspace that is given by name. */
  keyspace(name: string): Keyspace<Key, unknown, unknown, unknown, unknown>;
}

/**
 * Commands and queries that take effect together or not at all. Create one with `RaftKV.atomic()`.
 * `command` and `query` add to this operation and return it.
 */
export class AtomicOperation<Results extends unknown[] = NoResults> {
  private readonly host: TransactionHost;
  private readonly calls: (CapturedCall | (() => CapturedCall))[] = [];
  /** The size of the arguments so far. */
  private bytes = 0;
  /** The first invalid call. It is reported by `commit`, so that a chain fails in one place. */
  private invalid: { readonly error: unknown } | undefined;
  /** @internal Cleared for a part's background work, which the application's writes may overtake. */
  keepsCallOrder = true;

  /** @internal Created by `atomic`. */
  constructor(host: TransactionHost) {
    this.host = host;
  }

  /**
   * Adds a command. If it throws, the whole operation fails.
   *
   * @param keyspace - The keyspace's handle or name.
   * @param key - The key to update.
   * @param arg - The argument for the module's `command`. It is copied now.
   * @returns This operation.
   */
  command<Space extends TransactionKeyspace, const Arg extends CallTypes<Space>["command"]>(
    keyspace: Space,
    key: CallTypes<Space>["key"],
    arg: Arg,
  ): AtomicOperation<WithResult<Results, CallResult<Space, "command", Arg>>> {
    return this.add(keyspace, key, true, arg);
  }

  /**
   * Adds a query, which sees the earlier commands of this operation.
   *
   * @param keyspace - The keyspace's handle or name.
   * @param key - The key to read. The result is `undefined` if it does not exist.
   * @param arg - The argument for the module's `query`. It is copied now.
   * @returns This operation.
   */
  query<Space extends TransactionKeyspace, const Arg extends CallTypes<Space>["query"]>(
    keyspace: Space,
    key: CallTypes<Space>["key"],
    arg: Arg,
  ): AtomicOperation<WithResult<Results, CallResult<Space, "query", Arg> | undefined>> {
    return this.add(keyspace, key, false, arg);
  }

  /**
   * Runs the calls as one strictly serializable transaction, exactly once. It queues for contended
   * keys. Later writes of this node or client on its keys wait for it. Committing again runs the
   * calls again.
   *
   * @param options - Total timeout, abort signal and idempotency key.
   * @returns The calls' results, in the order in which they were added.
   * @throws `COMMAND_FAILED` or `QUERY_FAILED` if a module throws. Nothing is applied.
   * @throws `TRANSACTION_TOO_LARGE`, `UPGRADE_REQUIRED`, `INVALID_ID`, or as `RaftKV.command`.
   */
  commit(options?: TransactionOptions): Promise<Results> {
    return this.commitWithChecks(options, undefined) as Promise<Results>;
  }

  /** @internal Like `commit`, but a failure that `isFailedCheck` recognizes is a result. */
  commitWithChecks(
    options: TransactionOptions | undefined,
    isFailedCheck: TransactionSettings["isFailedCheck"],
  ): Promise<Results | FailedCheck> {
    try {
      const settings = resolveTransactionOptions(options);
      if (this.invalid !== undefined) throw this.invalid.error;
      const { host } = this;
      const calls = this.calls.map((call) => (typeof call === "function" ? call() : call));
      const lookups = calls
        .filter(isLate)
        .map(({ handle }) => handle.afterShardLookup(settings, () => {}));
      const { order } = host.endpoint;
      const ticket = this.keepsCallOrder ? order.enter(calls.map(namedKey)) : undefined;
      const run = async (own: TransactionSettings) =>
        new AtomicRun(host, own, calls.map(planned), ticket).run();
      const runLater = async (own: TransactionSettings) => {
        const { clock } = host.endpoint.gateway().core.reads;
        const until = clock.now() + settings.timeout;
        await Promise.all(lookups);
        return run({ ...own, timeout: until - clock.now() });
      };
      const result = host.endpoint.traced(
        COMMAND_TRACES,
        "atomic",
        COMMAND_TRACES.hasSubscribers ? targetOf(calls) : {},
        { ...settings, isFailedCheck },
        lookups.length === 0 ? run : runLater,
      );
      // It may fail before it runs.
      const ended = result.catch((error: unknown) => {
        ticket?.leave();
        return refuse(error);
      });
      return host.endpoint.delays.follow(ended) as Promise<Results>;
    } catch (error) {
      return refuse(error);
    }
  }

  /**
   * @internal Adds a command that is rebuilt for each commit. `prepare` returns a sample, which is
   * only measured, and the builder.
   */
  commandPerCommit(prepare: () => readonly [sample: CommandCall, build: () => CommandCall]): void {
    this.append(() => {
      const [[, , sample], build] = prepare();
      this.bytes += encodeCallArgument(sample, TRANSACTION_BYTES_MAX - this.bytes).length;
      return () => {
        const [keyspace, key, arg] = build();
        return captureCall(this.host, keyspace, key, true, arg, TRANSACTION_BYTES_MAX);
      };
    });
  }

  /** @internal Records an invalid call, so that the operation cannot commit without it. */
  invalidate(error: unknown): this {
    this.invalid ??= { error };
    return this;
  }

  private add(keyspace: unknown, key: unknown, isCommand: boolean, arg: unknown): never {
    this.append(() => {
      const bytesLeft = TRANSACTION_BYTES_MAX - this.bytes;
      const call = captureCall(this.host, keyspace, key, isCommand, arg, bytesLeft);
      this.bytes += call.operation[1].length;
      return call;
    });
    return this as never;
  }

  /** An operation that cannot commit copies no further arguments. */
  private append(capture: () => CapturedCall | (() => CapturedCall)): void {
    try {
      if (this.invalid === undefined) this.calls.push(capture());
    } catch (error) {
      this.invalidate(error);
    }
  }
}

guardArguments(
  AtomicOperation,
  "atomic()",
  {
    command: "keyspace, key, argument",
    query: "keyspace, key, argument",
  },
  { remedy: "Pass options such as an id to commit().", fails: (error, it) => it.invalidate(error) },
);
guardArguments(AtomicOperation, "atomic()", { commit: "options" });

/**
 * The calls of one run of an interactive transaction. They see the transaction's own changes, which
 * nobody else sees before the commit.
 */
export class Transaction {
  private readonly host: TransactionHost;
  private readonly run: CallbackRun;

  /** @internal Created by `transaction`. */
  constructor(host: TransactionHost, run: CallbackRun) {
    this.host = host;
    this.run = run;
  }

  /**
   * Returns the commands and queries of one key as methods, which work like `command` and `query`.
   * It makes no call itself.
   *
   * @param keyspace - The handle to a keyspace of `defineModel` or `defineValue`.
   * @param key - The key, which need not exist.
   * @returns Methods that take the function's argument.
   * @throws `INVALID_ARGUMENT`, synchronously, for a keyspace's name or another kind of module.
   * @example
   * ```ts
   * await RaftKV.transaction((tx) => tx.at(counters, "sales").add(1));
   * ```
   */
  at<Space extends Exclude<TransactionKeyspace, string> & Record<"at", unknown>>(
    keyspace: Space,
    key: CallTypes<Space>["key"],
  ): TransactionMethods<Space> {
    if (!(keyspace instanceof NamedKeyspace)) throw withoutMethods(keyspace);
    const target = {
      command: (own: unknown, arg: unknown) => this.call(keyspace, own, true, arg),
      query: (own: unknown, arg: unknown) => this.call(keyspace, own, false, arg),
      optionsRemedy: OPTIONS_REMEDY,
    };
    return keyspace.methodsOf(target, key, []) as TransactionMethods<Space>;
  }

  /**
   * Runs a command whose change takes effect when the transaction commits.
   *
   * @param keyspace - The keyspace's handle or name.
   * @param key - The key to update.
   * @param arg - The argument for the module's `command`.
   * @returns The module's result.
   * @throws `COMMAND_FAILED` if the module throws. If caught, the transaction continues without it.
   */
  command<Space extends TransactionKeyspace, const Arg extends CallTypes<Space>["command"]>(
    keyspace: Space,
    key: CallTypes<Space>["key"],
    arg: Arg,
  ): Promise<CallResult<Space, "command", Arg>> {
    return this.call(keyspace, key, true, arg);
  }

  /**
   * Adds a command that runs at the commit, on the key's value at that moment. It does not read the
   * key, so other writes to it cause no conflict. Later calls in the callback do not see its effect.
   * If it throws, the transaction fails with `COMMAND_FAILED`.
   *
   * @param keyspace - The keyspace's handle or name.
   * @param key - The key to update.
   * @param arg - The argument for the module's `command`. It is copied now.
   * @throws `INVALID_ARGUMENT`, `INVALID_KEY`, `DATA_CLONE` or `TRANSACTION_TOO_LARGE`, synchronously.
   */
  defer<Space extends TransactionKeyspace>(
    keyspace: Space,
    key: CallTypes<Space>["key"],
    arg: CallTypes<Space>["command"],
  ): void {
    const call = this.run.capture((left) => captureCall(this.host, keyspace, key, true, arg, left));
    const settings = { timeout: DEFAULT_CALL_MS };
    this.run.defer(isLate(call) ? call.handle.afterShardLookup(settings, call.plan) : call);
  }

  /**
   * Reads a key. The transaction commits only if the key stays unchanged.
   *
   * @param keyspace - The keyspace's handle or name.
   * @param key - The key to read.
   * @param arg - The argument for the module's `query`.
   * @returns The module's result, or `undefined` if the key does not exist.
   * @throws `QUERY_FAILED` if the module throws.
   */
  query<Space extends TransactionKeyspace, const Arg extends CallTypes<Space>["query"]>(
    keyspace: Space,
    key: CallTypes<Space>["key"],
    arg: Arg,
  ): Promise<CallResult<Space, "query", Arg> | undefined> {
    return this.call(keyspace, key, false, arg);
  }

  private call(keyspace: unknown, key: unknown, isCommand: boolean, arg: unknown): Promise<never> {
    try {
      if (isCommand && keyspace instanceof Keyspace && keyspace.defers(arg))
        return Promise.resolve(this.defer(keyspace, key as never, arg as never) as never);
      const call = this.run.capture((left) =>
        captureCall(this.host, keyspace, key, isCommand, arg, left),
      );
      if (!isLate(call)) return this.run.call(call) as Promise<never>;
      return this.run.callLater((start) =>
        call.handle.afterShardLookup({ timeout: DEFAULT_CALL_MS }, () => start(call.plan())),
      ) as Promise<never>;
    } catch (error) {
      return refuse(error);
    }
  }
}

guardArguments(
  Transaction,
  "tx",
  {
    at: {
      takes: "keyspace, key",
      remedy: "Pass the parts of a key as one array.",
      isStrict: true,
      fails: throws,
    },
    command: "keyspace, key, argument",
    defer: { takes: "keyspace, key, argument", fails: throws },
    query: "keyspace, key, argument",
  },
  { remedy: OPTIONS_REMEDY },
);

function withoutMethods(keyspace: unknown): RaftKVError {
  const message =
    keyspace instanceof Keyspace
      ? `tx.at needs a module from defineModel or defineValue, and keyspace ${keyspace.name} has another. Use tx.command and tx.query`
      : `tx.at starts with a keyspace from openKeyspace, not ${describeInput(keyspace)}. Use tx.command and tx.query for a keyspace's name, and store.in(tx) for a store`;
  return new RaftKVError("INVALID_ARGUMENT", message);
}

/** A call on a keyspace that must be looked up first. */
interface LateCall {
  readonly handle: Keyspace<unknown, unknown, unknown, unknown, unknown>;
  readonly key: Key;
  readonly operation: TransactionCall["operation"];
  plan(): TransactionCall;
}

type CommandCall = readonly [keyspace: unknown, key: unknown, arg: unknown];

type CapturedCall = TransactionCall | LateCall;

function isLate(call: CapturedCall): call is LateCall {
  return "handle" in call;
}

function planned(call: CapturedCall): TransactionCall {
  return isLate(call) ? call.plan() : call;
}

function namedKey(call: CapturedCall): NamedKey {
  return { keyspace: (isLate(call) ? call.handle : call.keyspace).name, key: call.key };
}

/** Names the keyspace of calls that have only one. */
function targetOf(calls: readonly CapturedCall[]): CallTarget {
  const [keyspace, other] = new Set(calls.map((call) => namedKey(call).keyspace));
  return keyspace === undefined || other !== undefined ? {} : { keyspace };
}

/** @throws `DATA_CLONE`, `TRANSACTION_TOO_LARGE` */
function encodeCallArgument(arg: unknown, bytesMax: number): Uint8Array {
  const encoded = encodeWithin(arg, bytesMax);
  if (encoded === null) throw tooManyBytes();
  return encoded;
}

/** Validates a call and copies its key, and its argument of at most `bytesMax`. */
function captureCall(
  host: TransactionHost,
  keyspace: unknown,
  key: unknown,
  isCommand: boolean,
  arg: unknown,
  bytesMax: number,
): CapturedCall {
  const handle = typeof keyspace === "string" ? host.keyspace(keyspace) : keyspace;
  if (!(handle instanceof Keyspace)) {
    const message = `a transaction's call starts with a keyspace from openKeyspace or its name, not ${describeInput(keyspace)}`;
    throw new RaftKVError("INVALID_ARGUMENT", message);
  }
  const planCall = (argument: unknown) => handle.planCall(host.endpoint, isCommand, argument);
  const known = handle.hasKnownShards() ? planCall(arg) : undefined;
  const copy = {
    key: copyKey(key as Key),
    operation: [isCommand, encodeCallArgument(arg, bytesMax)],
    job: isCommand ? preparedJobOf(handle, arg) : undefined,
  } as const;
  if (known !== undefined) return { keyspace: known, ...copy };
  const plan = () => ({ keyspace: planCall(decodeValue(copy.operation[1])), ...copy });
  return { handle, ...copy, plan };
}
