/** The typed handle to a keyspace. */

import type { ShardInformation } from "../../admin/types.ts";
import { copyArgument, copyQuery } from "../../base/codec/argument.ts";
import { copyKey, type Key } from "../../base/codec/key.ts";
import { copyOptions } from "../../base/copy-options.ts";
import { RaftKVError } from "../../base/errors.ts";
import { readAll } from "../../base/flow/read-all.ts";
import { invalidOption } from "../../base/validation.ts";
import { failsToIterate, guardArguments, throws } from "../../calls/argument-guards.ts";
import { type CallSettings, DEFAULT_CALL, mayThrow, refuse } from "../../calls/call.ts";
import {
  type BackgroundWait,
  backgroundInterval,
  type WaitRound,
  waitFor,
} from "../../calls/read/wait-for.ts";
import type { PlannedKeyspace } from "../../calls/transactions/plan.ts";
import { Watch } from "../../calls/watch/watch.ts";
import {
  type CallOptions,
  type CommandOptions,
  resolveCallOptions,
  resolveCommandOptions,
} from "../../config/options/call-options.ts";
import {
  type BulkCommandOptions,
  type ClearOptions,
  checkClearArguments,
  checkCountOptions,
  checkListOptions,
  cursorOf,
  type KeyRangeOptions,
  type ListEntry,
  type ListOptions,
  type ListPage,
} from "../../config/options/list-options.ts";
import { checkWait, type WaitOptions } from "../../config/options/wait-options.ts";
import { checkWatchOptions, type WatchOptions } from "../../config/options/watch-options.ts";
import { CachedKey } from "../../shard/cache/cached-key.ts";
import type { NativeShard } from "../../shard/leader/native-shard.ts";
import { checkCall, type DelayCloseOptions } from "../close-delays.ts";
import type { LookupLimit } from "../core/lookups.ts";
import type { LocalKeyspace } from "../keyspaces/local-keyspace.ts";
import { routesLookup } from "../keyspaces/name-lookups.ts";
import { type CallTrace, COMMAND_TRACES, QUERY_TRACES } from "../traces.ts";
import { failingPorts, feedPorts, holdWrites } from "../wiring/feed-ports.ts";
import { KeyspaceIndex, ONE_OBJECT } from "./keyspace-index.ts";
import { KeyspaceResolver, type NodeOrClient } from "./keyspace-resolver.ts";
import { KeyspaceScans } from "./keyspace-scans.ts";
import type { IndexesOf, IndexOf, SelectedKey } from "./keyspace-types.ts";

const DURABILITY_RANK = { memory: 0, buffered: 1, fsync: 2 } as const;

/** Concurrent reads of one `queryMany`, so that a long list does not overload the node. */
const READS_IN_FLIGHT_MAX = 256;

/**
 * A handle to a keyspace, typed by its module. Obtain one from `RaftKV.openKeyspace`, and name its
 * type with `KeyspaceOf`.
 */
export class Keyspace<K, Command, Ret, Query, QueryRet, Value = unknown> {
  /** The keyspace's name. */
  readonly name: string;
  private readonly endpoint: NodeOrClient;
  private readonly resolver: KeyspaceResolver;
  private readonly scans: KeyspaceScans;

  /** @internal Created by `openKeyspace`, `registerKeyspace` and `bindKeyspace`. */
  constructor(name: string, endpoint: NodeOrClient) {
    this.name = name;
    this.endpoint = endpoint;
    this.resolver = new KeyspaceResolver(name, endpoint);
    this.scans = new KeyspaceScans(this.resolver, (call) => this.scanning(call));
  }

  /**
   * Atomically updates one key. The command is linearizable and applied exactly once.
   *
   * @param key - The key to update.
   * @param arg - The argument for the module's `command`.
   * @param options - Timeout, retries, abort signal and idempotency key.
   * @returns The module's result, once the change is committed.
   * @throws The same errors as `RaftKV.command`.
   * @example
   * ```ts
   * const total = await counters.command("sales", { add: 1 }, { id: "order-17" });
   * ```
   */
  command(key: K, arg: Command, options?: CommandOptions): Promise<Ret> {
    try {
      const call = options === undefined ? DEFAULT_CALL : resolveCommandOptions(options);
      if (!COMMAND_TRACES.hasSubscribers) return this.sendInOrder(key, arg, call);
      return COMMAND_TRACES.run(this.trace("command", key, arg), call, (it) =>
        this.sendInOrder(key, arg, it),
      );
    } catch (error) {
      return this.endpoint.refuseCommand(error);
    }
  }

  /**
   * Reads one key. Linearizable unless `consistency` is `"stale"`.
   *
   * @param key - The key to read.
   * @param arg - The argument for the module's `query`.
   * @param options - Timeout, retries, abort signal and consistency.
   * @returns The module's result, or `undefined` if the key does not exist.
   * @throws The same errors as `RaftKV.query`.
   */
  query(key: K, arg: Query, options?: CallOptions): Promise<QueryRet | undefined> {
    try {
      const call: CallSettings = options === undefined ? DEFAULT_CALL : resolveCallOptions(options);
      if (!QUERY_TRACES.hasSubscribers) return this.sendQuery(key, arg, call);
      return QUERY_TRACES.run(this.trace("query", key, arg), call, (it) =>
        this.sendQuery(key, arg, it),
      );
    } catch (error) {
      return this.endpoint.refuseQuery(error);
    }
  }

  /**
   * Runs one query on several keys. Each is read separately, so the result is not a snapshot.
   *
   * @param keys - The keys to read.
   * @param arg - The argument for the module's `query`.
   * @param options - As for `query`. The timeout applies to each batch of reads.
   * @returns The results in the order of `keys`, with `undefined` for missing keys.
   * @throws `INVALID_OPTION` if `keys` is not an array; otherwise as `query`.
   */
  async queryMany(
    keys: readonly K[],
    arg: Query,
    options?: CallOptions,
  ): Promise<(QueryRet | undefined)[]> {
    try {
      if (!Array.isArray(keys)) throw invalidOption("The list of keys", keys, "an array");
      resolveCallOptions(options);
    } catch (error) {
      return refuse(error);
    }
    // The caller may change its input before a key is read, or read again.
    const [wanted, call] = [keys.map((key) => copyOptions(key)), copyOptions(options)];
    // An oversized argument is refused once, instead of being encoded for each key.
    const argument = copyQuery(arg);
    return readAll(wanted, READS_IN_FLIGHT_MAX, (key) => this.query(key, argument, call));
  }

  /**
   * Repeats a query until its result satisfies `condition`. The query runs again as soon as any
   * node changes the key. Short-lived states may be missed.
   *
   * @param key - The key to read.
   * @param arg - The argument for the module's `query`.
   * @param condition - A synchronous predicate. It receives `undefined` for a missing key.
   * @param options - Abort signal and poll interval.
   * @returns The first result that satisfies `condition`.
   * @throws `INVALID_OPTION`, `INVALID_ARGUMENT`, `ABORTED`, or any error of `condition` or
   *   `query`.
   * @example
   * ```ts
   * const signal = AbortSignal.timeout(30_000);
   * await counters.waitFor("sales", "total", (total = 0) => total >= 100, { signal });
   * ```
   */
  waitFor(
    key: K,
    arg: Query,
    condition: (answer: QueryRet | undefined) => unknown,
    options: WaitOptions<QueryRet | undefined> = {},
  ): Promise<QueryRet | undefined> {
    try {
      const plan = checkWait(condition, options);
      this.resolver.findIfKnown()?.checks?.queries.check(arg);
      const [ownKey, argument] = [copyKey(key), copyQuery(arg)];
      return this.resolver.afterLookup(plan.call, () => {
        this.resolver.find().checks?.queries.check(argument);
        return waitFor((round) => this.queryForWait(round, ownKey, argument, plan.call), plan);
      });
    } catch (error) {
      return refuse(error);
    }
  }

  /** @internal Like `waitFor`, but it hardly polls, and does not keep the process alive. */
  async waitInBackground(
    key: K,
    arg: Query,
    { signal, validFor, scope = "key", ...plan }: BackgroundWait<QueryRet | undefined>,
  ): Promise<QueryRet | undefined> {
    const call = resolveCallOptions({ signal });
    const interval = (answer: QueryRet | undefined) => {
      const longest = backgroundInterval(this.resolver.find().number);
      return Math.min(longest, validFor?.(answer) ?? longest);
    };
    const ask = (round: WaitRound) => this.queryForWait(round, key as Key, arg, call);
    return this.resolver.afterLookup(call, () =>
      waitFor(ask, { ...plan, call, interval, scope, isIdle: true }),
    );
  }

  private queryForWait(
    round: WaitRound,
    key: Key,
    arg: unknown,
    call: CallSettings,
  ): Promise<QueryRet | undefined> {
    const ask = (it: CallSettings) => {
      const local = this.resolver.find();
      if (round.scope === "shards") return local.queries.awaitingShards(local.ranges, it, round);
      const answer = local.queries.awaiting(key, arg, it, round);
      return local.parsed("query", key, arg, answer) as Promise<QueryRet | undefined>;
    };
    return QUERY_TRACES.hasSubscribers
      ? QUERY_TRACES.run(this.trace("waitFor", key, arg), call, ask)
      : ask(call);
  }

  /** Sends a command after this process's earlier transactions on its key, and starting watches. */
  private sendInOrder(key: K, arg: Command, call: CallSettings): Promise<Ret> {
    const { endpoint, name: keyspace } = this;
    if (endpoint.order.isEmpty) return this.send(key, arg, call);
    try {
      if (!endpoint.order.has({ keyspace, key: key as Key })) return this.send(key, arg, call);
      return this.sendHeld(copyKey(key), arg, call);
    } catch (error) {
      return endpoint.refuseCommand(error);
    }
  }

  /** Kept separate so that other commands do not allocate its closure context. */
  private sendHeld(key: Key, arg: Command, call: CallSettings): Promise<Ret> {
    return this.endpoint.order.hold(
      { keyspace: this.name, key },
      arg,
      call,
      (copy, rest) => this.send(key as K, copy as Command, rest),
      (error) => this.endpoint.refuseCommand(error),
    );
  }

  private send(key: K, arg: Command, call: CallSettings, isLookedUp = false): Promise<Ret> {
    try {
      const local = isLookedUp ? this.resolver.find() : this.resolver.findIfKnown();
      if (local === undefined) return this.sendLater(key, arg, call);
      const { number, checks } = local;
      checks?.commands.check(arg);
      if (call.burst?.mayInsertTerms) call.burst.isPaced = local.hasUniqueIndex;
      const { client } = this.endpoint.gateway().core;
      // The engine would apply a put even if the name now belongs to another kind of keyspace.
      const mayPut = call.id === undefined && !local.predatesRemoval;
      const put = mayPut ? local.module?.asPut?.(key, arg) : undefined;
      // A put skips the cache, unless it would cross loopback to reach this process's member.
      const skipsCache = put !== undefined && local.hosted === local;
      const known = local.cachedKey(key) ?? (skipsCache ? undefined : local.useKey(key));
      const isLocal =
        known instanceof CachedKey && !(skipsCache && (known.shard as NativeShard).takesPuts);
      const made = isLocal ? client.local.command(number, known, arg, call) : null;
      const answer = made ?? client.command(number, key, arg, call, known, put);
      return (checks?.outputs ? local.parsed("command", key, arg, answer) : answer) as Promise<Ret>;
    } catch (error) {
      return this.endpoint.refuseCommand(error);
    }
  }

  private sendLater(key: K, arg: Command, call: CallSettings): Promise<Ret> {
    const [ownKey, argument] = [copyKey(key) as K, copyArgument(arg) as Command];
    return this.callLater("refuseCommand", call, (rest) => this.send(ownKey, argument, rest, true));
  }

  /** @internal */
  protected sendQuery(
    key: K,
    arg: Query,
    call: CallSettings,
    local = this.resolver.findIfKnown(),
  ): Promise<QueryRet | undefined> {
    if (local === undefined) return this.queryLater(key, arg, call);
    const { checks } = local;
    checks?.queries.check(arg);
    const answer = local.queries.query(key, arg, call);
    const parsed = checks?.outputs ? local.parsed("query", key, arg, answer) : answer;
    return parsed as Promise<QueryRet | undefined>;
  }

  private queryLater(key: K, arg: Query, call: CallSettings): Promise<QueryRet | undefined> {
    const [ownKey, argument] = [copyKey(key) as K, copyQuery(arg) as Query];
    return this.callLater("refuseQuery", call, (rest) =>
      this.sendQuery(ownKey, argument, rest, this.resolver.find()),
    );
  }

  /** Makes a call after the keyspace's lookup, and counts a failure that comes before the call. */
  private callLater<T>(
    refusal: "refuseCommand" | "refuseQuery",
    call: CallSettings,
    send: (rest: CallSettings) => Promise<T>,
  ): Promise<T> {
    let isSent = false;
    const proceed = (rest: CallSettings) => {
      const answer = send(rest);
      isSent = true;
      return answer;
    };
    return this.resolver
      .afterLookup(call, proceed)
      .catch((error: unknown) => (isSent ? Promise.reject(error) : this.endpoint[refusal](error)));
  }

  private trace(operation: string, key: unknown, argument: unknown): CallTrace {
    return this.endpoint.trace(operation, { keyspace: this.name }, key, argument);
  }

  /** @internal Gives a part's write a span of its own, although it shares a command with others. */
  traceWrite<T>(operation: string, write: () => Promise<T>): Promise<T> {
    return this.endpoint.traced(
      COMMAND_TRACES,
      operation,
      { keyspace: this.name },
      DEFAULT_CALL,
      write,
    );
  }

  /**
   * Iterates over all keys, with the guarantees of `RaftKV.keys`.
   *
   * @returns The keys in hash order.
   * @throws `NO_SUCH_KEYSPACE` or `NO_LEADER` during iteration.
   */
  keys(): AsyncGenerator<K & Key, void, undefined> {
    return this.scans.keys() as AsyncGenerator<K & Key, void, undefined>;
  }

  /**
   * Reads one page of a keyspace that was opened with `ordered: true`, in key order: byte arrays,
   * strings, bigints, numbers, booleans, then arrays element by element.
   *
   * A page reflects every write that was acknowledged before the call. A key that exists throughout
   * appears on exactly one page, even during splits and merges. A listing is not a snapshot.
   *
   * @param options - The key range, direction, page size and cursor. `query` is the argument for
   *   the module's `query`, whose answer becomes each entry's `value`; omit it to list only keys.
   * @returns The entries, and a cursor unless this is the last page.
   * @throws `NOT_ORDERED`, `INVALID_CURSOR`, `INVALID_OPTION` or `INVALID_KEY`.
   * @throws `SHARD_BUSY` while the index is being built; otherwise as `query`.
   * @example
   * ```ts
   * const { entries, cursor } = await counters.list({ prefix: "sales:", query: "total" });
   * ```
   */
  list(
    options?: ListOptions<SelectedKey<this>> & { readonly query?: undefined },
  ): Promise<ListPage<K, undefined>>;
  list(
    options: ListOptions<SelectedKey<this>> & { readonly query: Query },
  ): Promise<ListPage<K, QueryRet>>;
  async list(options: object = {}): Promise<ListPage<unknown, unknown>> {
    try {
      const plan = checkListOptions(this.name, options, "page");
      const { entries, resume } = await this.scans.readPage(plan);
      return resume === null ? { entries } : { entries, cursor: cursorOf(plan, resume) };
    } catch (error) {
      return refuse(error);
    }
  }

  /**
   * Iterates over what `list` returns page by page, with the same guarantees.
   *
   * @param options - As for `list`, except that `limit` is the total number of entries.
   * @returns The entries in key order.
   * @throws As `list`, during iteration.
   * @example
   * ```ts
   * for await (const { key, value } of counters.entries({ query: "total" })) {
   *   console.log(key, value);
   * }
   * ```
   */
  entries(
    options?: ListOptions<SelectedKey<this>> & { readonly query?: undefined },
  ): AsyncGenerator<ListEntry<K, undefined>, void, undefined>;
  entries(
    options: ListOptions<SelectedKey<this>> & { readonly query: Query },
  ): AsyncGenerator<ListEntry<K, QueryRet>, void, undefined>;
  entries(options: object = {}): AsyncGenerator<ListEntry<unknown, unknown>, void, undefined> {
    return this.scans.iterate(() => checkListOptions(this.name, options, "iteration"));
  }

  /**
   * Returns the handle to a declared index, which finds keys by fields of their values.
   *
   * @param name - The index's name. If there is no such index, the handle's methods reject.
   * @returns The handle, with `list`, `entries` and `count`.
   */
  index<Name extends keyof IndexesOf<this> & string>(
    name: Name,
  ): IndexOf<this, K, Query, QueryRet, IndexesOf<this>[Name]>;
  index(name: string): unknown {
    return new KeyspaceIndex(name, this.scans);
  }

  /** @internal The settings with which a scan is sent. A snapshot redirects it. */
  protected scanning(call: CallSettings): CallSettings {
    return call;
  }

  /**
   * Counts keys on their leaders, with the guarantees of `list`: a key that exists throughout the
   * call counts exactly once, and the number is not a snapshot.
   *
   * @param options - The prefix or range, which need an ordered keyspace. Default: all keys.
   * @returns The number of keys.
   * @throws `NOT_ORDERED`, or as `list`.
   */
  async count(options: KeyRangeOptions<SelectedKey<this>> = {}): Promise<number> {
    try {
      return await this.scans.select("count", checkCountOptions(options as object));
    } catch (error) {
      return refuse(error);
    }
  }

  /**
   * Deletes keys on their leaders, with their TTLs and alarms, in steps between which other writes
   * proceed. The module does not run, but watches see each deletion.
   *
   * Every selected key that existed before the call is deleted. Keys that are written during it may
   * remain, so await it before sending commands that must follow it.
   *
   * @param options - The prefix or range, which need an ordered keyspace. Default: all keys.
   * @returns The exact number of keys that this call deleted.
   * @throws `INVALID_OPTION` if a selector is `undefined`, empty or misspelt.
   * @throws `ACCESS_DENIED` on a client, or if the hook has `onCommandCommitted` or `onValueExpired`.
   * @throws `NOT_ORDERED`, or as `command`. If `outcome` is `"unknown"`, some
   *   keys may have been deleted; call it again to finish.
   */
  clear(options?: ClearOptions<SelectedKey<this>>): Promise<number>;
  clear(...args: unknown[]): Promise<number> {
    try {
      return this.beforeClose(this.scans.select("clear", checkClearArguments(args)));
    } catch (error) {
      return refuse(error);
    }
  }

  /**
   * Streams committed changes, on any node. Each key's changes arrive in order, without gaps or
   * duplicates. Commands on a key that were committed together appear as one change. The stream
   * includes everything that this node or client writes after this call, even before the loop starts.
   *
   * A slow consumer never blocks writers. Its iteration fails with `HISTORY_GONE` if the next
   * change is no longer retained.
   *
   * If you call the iterator's `next()` yourself, finish with `return()`.
   *
   * @param options - Keys or prefix, initial values, resume token and abort signal.
   * @returns An async iterable that can be consumed once.
   * @throws `INVALID_OPTION`, `INVALID_KEY` or `NOT_ACTIVE`; `NO_SUCH_KEYSPACE` during iteration.
   * @example
   * ```ts
   * for await (const { key, before, after } of counters.watch({ keys: ["sales"] })) {
   *   console.log(key, before, after);
   * }
   * ```
   */
  watch<Watched = Value>(options: WatchOptions<K, SelectedKey<this>> = {}): Watch<K, Watched> {
    const plan = checkWatchOptions(options, this.name);
    try {
      this.resolver.findIfKnown();
    } catch (error) {
      if (mayThrow()) throw error;
      // Fail asynchronously: a retry loop that only awaits the watch would starve the event loop.
      return new Watch(failingPorts(this.name, error), plan);
    }
    const gateway = this.endpoint.gateway();
    const call = { ...DEFAULT_CALL, signal: plan.signal };
    const lookUp = () =>
      this.resolver.findIfKnown() ? undefined : this.resolver.findWithShards(call);
    const ports = feedPorts(gateway.core, gateway.keyspaces, this.name);
    const hold = (hashes: ReadonlySet<number> | null) =>
      holdWrites(gateway, this.endpoint.order, this.name, hashes);
    return new Watch({ ...ports, lookUp, holdWrites: hold }, plan);
  }

  /**
   * Describes the keyspace's shards.
   *
   * @returns Each shard's range, leader, members and statistics, in range order.
   * @throws `NO_SUCH_KEYSPACE`.
   */
  async shards(): Promise<ShardInformation[]> {
    const service = await this.endpoint.access();
    await this.resolver.findWithShards(DEFAULT_CALL);
    return service.shards(this.name);
  }

  /**
   * Runs a command on every key, in batches of hundreds, and discards the results. A key that
   * exists throughout is visited exactly once, even during splits and merges. If the command
   * fails on a key, that key is unchanged, and the call rejects once it has visited the others.
   *
   * Await this call before sending commands that must follow it. A closing node gives it one second
   * to finish.
   *
   * @param arg - The argument for the module's `command`.
   * @param options - The prefix or range (default: all keys), timeout, retries and abort signal.
   *   Unless the keyspace is ordered, finding the selected keys scans all of them.
   * @returns The number of keys whose value, expiry time or alarms changed.
   * @throws `INVALID_OPTION` if a selector is `undefined`, empty or misspelt.
   * @throws `COMMAND_FAILED` with `changed`, `failed` and `failures` if it failed on any key.
   * @throws As `RaftKV.command`. If `outcome` is `"unknown"`, some keys may have been updated.
   */
  commandOnAllKeys(arg: Command, options?: BulkCommandOptions<SelectedKey<this>>): Promise<number> {
    return this.beforeClose(
      this.traceWrite("commandOnAllKeys", () => this.scans.sendToAll(arg, options as object)),
    );
  }

  /**
   * Delays the node's `close()` by up to one second so that cleanup, such as releasing a lease, can
   * finish. Commands and queries are accepted during the delay. A crash is not delayed.
   *
   * @example
   * ```js
   * const done = seats.delayClose({ finish: () => seats.command(seat, "free").finally(done) });
   * ```
   *
   * @param options - Callbacks that announce the shutdown. Exceptions become `warning` events.
   * @returns A function to call when the cleanup is done. Neither callback runs after that.
   * @throws `INVALID_OPTION` if `options` is invalid.
   * @throws `CLOSED` if `close()` is already waiting. Do not start the work in that case.
   */
  delayClose(options: DelayCloseOptions = {}): () => void {
    return this.endpoint.delays.add(options);
  }

  /**
   * Makes `close()` wait for a multi-step operation, within the same second as `delayClose`. It may
   * be called while `close()` is waiting; the operation is then awaited only if work from before
   * `close()` is still running.
   *
   * @param call - The operation in progress.
   * @returns A promise that settles like `call`.
   * @throws `INVALID_ARGUMENT` if `call` is not a promise.
   */
  beforeClose<T>(call: PromiseLike<T>): Promise<T> {
    try {
      return this.endpoint.delays.follow(checkCall(call));
    } catch (error) {
      return refuse(error);
    }
  }

  /** @internal Logs a part's warning, while the node runs. System dumps get only `redacted`. */
  logWarning(message: string, redacted: string, fields: Record<string, string | number>): void {
    try {
      this.endpoint.gateway().core.nodeLog.write("warn", message, fields, redacted);
    } catch {
      // A closed node has no log.
    }
  }

  /** @internal Resolves the keyspace for a transaction or snapshot of `endpoint`. */
  findFor(endpoint: NodeOrClient, work: "transaction" | "snapshot"): LocalKeyspace {
    if (endpoint === this.endpoint) return this.resolver.find();
    const message = `keyspace ${this.name} was opened on another node or client. Start the ${work} there, or open the keyspace here`;
    throw new RaftKVError("INVALID_ARGUMENT", message, { keyspace: this.name });
  }

  /** @internal Validates a call in a transaction of `endpoint`, and describes the keyspace. */
  planCall(endpoint: NodeOrClient, isCommand: boolean, arg: unknown): PlannedKeyspace {
    const local = this.findFor(endpoint, "transaction");
    const { name, number, checks, module, hasNamedCalls } = local;
    checks?.[isCommand ? "commands" : "queries"].check(arg);
    const settings = endpoint.gateway().keyspaces.directory?.keyspaces.get(name)?.settings;
    const rank = DURABILITY_RANK[settings?.durability ?? "fsync"];
    return {
      name,
      number,
      rank,
      generatesCalls: module?.generatesCalls,
      isCheck: module?.isCheck,
      hasNamedCalls,
      // The name may now belong to another kind of keyspace.
      puts: local.predatesRemoval || local.valueQuery === undefined ? undefined : module,
      indexes: settings?.indexes,
      outputs: checks?.outputs,
    };
  }

  /** @internal Whether a transaction's callback can leave this command to the commit. */
  defers(arg: unknown): boolean {
    return this.resolver.findIfKnown()?.module?.isDeferred?.(arg) === true;
  }

  /** @internal Whether `planCall` can be used without `afterShardLookup`. */
  hasKnownShards(): boolean {
    if (this.resolver.findIfKnown() === undefined) return false;
    return routesLookup(this.endpoint.gateway(), this.name).isKnown();
  }

  /** @internal Runs `proceed` once this process knows the keyspace's shards, or that there are none. */
  afterShardLookup<T>(limit: LookupLimit, proceed: () => T | Promise<T>): Promise<T> {
    return this.resolver.afterShardLookup(limit, proceed);
  }
}

/** @internal The remedy for an argument to `keys`. */
export const UNORDERED = "Keys are in hash order: filter them, or leave the loop early.";

guardArguments(Keyspace, "keyspace", {
  command: "key, argument, options",
  query: "key, argument, options",
  queryMany: {
    takes: "keys, argument, options",
    remedy: "Pass the keys as one array.",
    isStrict: true,
  },
  waitFor: "key, argument, condition, options",
  keys: { takes: "", remedy: UNORDERED, fails: failsToIterate },
  list: { takes: "options", remedy: ONE_OBJECT },
  entries: { takes: "options", remedy: ONE_OBJECT, fails: failsToIterate },
  index: {
    takes: "name",
    remedy: "Pass the terms to its list or get, and declare its fields when you open the keyspace.",
    isStrict: true,
    fails: throws,
  },
  count: { takes: "options", remedy: ONE_OBJECT },
  watch: { takes: "options", fails: throws },
  shards: "",
  commandOnAllKeys: "argument, options",
  delayClose: { takes: "options", fails: throws },
  beforeClose: "call",
});
