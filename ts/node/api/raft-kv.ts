/** The `RaftKV` API. */

import { markSchedules } from "../../admin/operations/schedules.ts";
import type { ShardInformation } from "../../admin/types.ts";
import { copyArgument } from "../../base/codec/argument.ts";
import type { Key, KeyRefusal } from "../../base/codec/key.ts";
import { copyOptions } from "../../base/copy-options.ts";
import { RaftKVError } from "../../base/errors.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import {
  checkIndex,
  checkIndexName,
  checkNoBrackets,
  type IndexDeclaration,
  type IndexDeclarations,
} from "../../base/indexes/definition.ts";
import type { SplitMergePolicy, SplitMergePolicyInput } from "../../base/policy.ts";
import { validateInput } from "../../base/validation.ts";
import { guardArguments, throws } from "../../calls/argument-guards.ts";
import { DEFAULT_CALL, refuse } from "../../calls/call.ts";
import { scheduleModule } from "../../calls/schedules/module.ts";
import { checkSchedulesOptions, type SchedulesOptions } from "../../calls/schedules/options.ts";
import { Schedules } from "../../calls/schedules/schedules.ts";
import { InteractiveRun, type TransactionSettings } from "../../calls/transactions/run.ts";
import type { RaftKVEventEmitter } from "../../config/logging/events.ts";
import { reportHookFailure } from "../../config/logging/hook-failures.ts";
import {
  type CallOptions,
  type CommandOptions,
  resolveCallOptions,
  resolveSnapshotOptions,
  resolveTransactionOptions,
  type SnapshotOptions,
  type TransactionOptions,
} from "../../config/options/call-options.ts";
import { checkKeyspaceName, checkPolicy } from "../../config/options/checks.ts";
import {
  type Declaring,
  type HookOrOptions,
  readOpening,
} from "../../config/options/keyspace-options.ts";
import type { ListOptions, ListPage } from "../../config/options/list-options.ts";
import {
  checkGroupOptions,
  type GroupOptions,
  type RaftOptions,
} from "../../config/options/raft-options.ts";
import type { LeaderHook, PlainModule, ValuePerKey } from "../../shard/module/module.ts";
import type { IndexStatus } from "../keyspaces/declared-indexes.ts";
import type { KeyspaceAccess } from "../keyspaces/keyspace-access.ts";
import {
  allKeyspacesLookup,
  BRIEF_LOOKUP,
  limitOf,
  routesLookup,
} from "../keyspaces/name-lookups.ts";
import { type CalledAs, NamedModule } from "../models/define-value.ts";
import { COMMAND_TRACES, QUERY_TRACES } from "../traces.ts";
import { Keyspace, UNORDERED } from "./keyspace.ts";
import type { NodeOrClient } from "./keyspace-resolver.ts";
import type { WithIndexes } from "./keyspace-types.ts";
import { NamedKeyspace } from "./named-keyspace.ts";
import { bindDeferred, bindKeyspace, openKeyspace } from "./open-keyspace.ts";
import { planSnapshot, type Snapshot, type SnapshotSource } from "./snapshot.ts";
import { NodeTransactionHost } from "./transaction-host.ts";
import { AtomicOperation, type NoResults, Transaction } from "./transactions.ts";

/** Schedules are few, and small. */
const ONE_SHARD = { maxShards: 1 };

/** A sharding policy, as an instance or a plain object. */
export type Policy = SplitMergePolicy | SplitMergePolicyInput;

/** A module argument with keys of type `K`. Unsupported key types fail to compile. */
export type GivenModule<Module, K, Calls, Plain> = (
  | (Module & CalledAs<Calls>)
  | PlainModule<Plain>
) &
  KeyRefusal<K>;

/**
 * Manages keyspaces, and runs commands and queries on their keys.
 *
 * Methods reject with a `RaftKVError`. Call `RaftFleet.activate` and `init` first, or they reject
 * with `NOT_ACTIVE`. On a client from `connect`, the methods that change or remove a keyspace reject
 * with `ACCESS_DENIED`.
 */
export class RaftKVFunctions {
  private readonly endpoint: NodeOrClient;
  private readonly transactions: NodeTransactionHost;
  private readonly opened = new Map<string, Keyspace<Key, unknown, unknown, unknown, unknown>>();

  constructor(endpoint: NodeOrClient) {
    this.endpoint = endpoint;
    this.transactions = new NodeTransactionHost(endpoint, (name) => this.keyspace(name));
  }

  /** The node's events, such as `warning`, `split` and `leaderChange`. */
  get events(): RaftKVEventEmitter {
    return this.endpoint.events;
  }

  /**
   * Connects this node to the keyspace directory. Idempotent, and unnecessary on a client.
   *
   * @throws `NOT_ACTIVE` before `RaftFleet.activate`.
   * @throws `INDEX_CONFLICT` and the other errors of a binding that `bindKeyspace` has left to it.
   */
  async init(): Promise<void> {
    await scheduler.yieldIfDue();
    if (this.endpoint.isClient) return void this.endpoint.gateway();
    await this.endpoint.init();
    await bindDeferred(this.endpoint);
  }

  /**
   * Creates a keyspace. Use `openKeyspace` if it may already exist.
   *
   * @param name - Letters, digits, `_`, `.` and `-`.
   * @param module - The commands and queries on one key's value.
   * @param options - The hook, sharding policy, replica count, durability, default TTL, local reads
   *   and ordering. In RaftKV's positional form, only the hook or `null`.
   * @param policy - In the positional form, when shards split and merge.
   * @param raftOptions - In the positional form, the remaining options.
   * @returns A typed handle, once the keyspace can serve.
   * @throws `ALREADY_REGISTERED` if the name is taken.
   * @throws `INVALID_KEYSPACE_NAME`, `INVALID_MODULE`, `INVALID_POLICY` or `INVALID_OPTION`.
   */
  async registerKeyspace<
    Value,
    K,
    Command,
    Ret,
    Query,
    QueryRet,
    Calls = unknown,
    Plain = never,
    const Indexes extends IndexDeclarations = Record<never, never>,
  >(
    name: string,
    module: GivenModule<ValuePerKey<Value, K, Command, Ret, Query, QueryRet>, K, Calls, Plain>,
    options?: HookOrOptions<LeaderHook<Value, K, Command, Ret, Query, QueryRet>, Indexes>,
    policy?: Policy,
    raftOptions?: Declaring<RaftOptions, Indexes>,
  ): Promise<
    WithIndexes<Calls, Value, NoInfer<Indexes>> & Keyspace<K, Command, Ret, Query, QueryRet, Value>
  > {
    await openKeyspace(
      this.endpoint,
      "register",
      name,
      module,
      readOpening(options, policy, raftOptions),
    );
    return this.handle(name, module);
  }

  /**
   * Binds a module to a keyspace, and creates the keyspace if it does not exist. Call it on every
   * node at startup. `policy`, `replicas`, `durability` and `electionTimeout` apply only at
   * creation; change them with `setKeyspacePolicy` and `setKeyspaceOptions`.
   *
   * Resolves when all shards can serve, which after a restart includes log replay. If some shards
   * have no quorum, it resolves after 30 s and emits a `warning`.
   *
   * Rebinding takes effect on this node from the next command. Binding the same module with a
   * `null` hook changes nothing.
   *
   * On a client, `module` supplies only types: the members must have bound it, or the call rejects
   * with `MODULE_NOT_BOUND`. A client cannot pass a hook, `expiry` or `localReads: false`.
   *
   * @param name - Letters, digits, `_`, `.` and `-`.
   * @param module - The commands and queries on one key's value.
   * @param options - The hook, sharding policy, replica count, durability, default TTL, local reads
   *   and ordering. In RaftKV's positional form, only the hook or `null`.
   * @param policy - In the positional form, when shards split and merge.
   * @param raftOptions - In the positional form, the remaining options.
   * @returns A typed handle to the keyspace.
   * @throws `NO_LEADER` if no shard can serve.
   * @throws `INVALID_KEYSPACE_NAME`, `INVALID_MODULE`, `INVALID_POLICY` or `INVALID_OPTION`.
   * @example
   * ```ts
   * // See `defineModel` for `Counter`.
   * const counters = await RaftKV.openKeyspace("counters", Counter, { ordered: true });
   * await counters.at("sales").add(1);
   * ```
   */
  async openKeyspace<
    Value,
    K,
    Command,
    Ret,
    Query,
    QueryRet,
    Calls = unknown,
    Plain = never,
    const Indexes extends IndexDeclarations = Record<never, never>,
  >(
    name: string,
    module: GivenModule<ValuePerKey<Value, K, Command, Ret, Query, QueryRet>, K, Calls, Plain>,
    options?: HookOrOptions<LeaderHook<Value, K, Command, Ret, Query, QueryRet>, Indexes>,
    policy?: Policy,
    raftOptions?: Declaring<RaftOptions, Indexes>,
  ): Promise<
    WithIndexes<Calls, Value, NoInfer<Indexes>> & Keyspace<K, Command, Ret, Query, QueryRet, Value>
  > {
    await openKeyspace(
      this.endpoint,
      "open",
      name,
      module,
      readOpening(options, policy, raftOptions),
    );
    return this.handle(name, module);
  }

  /**
   * Binds a module to a keyspace without creating it. Rebinding works as in `openKeyspace`. So do
   * indexes if the keyspace exists and `init` has finished; otherwise the call that opens it adds them.
   * Before `init`, a model with `upgrade` and a unique index is only recorded, and `init` binds it.
   *
   * @param name - The keyspace, which need not exist yet.
   * @param module - The commands and queries on one key's value.
   * @param options - As for `openKeyspace`, but only `hook`, `expiry`, `localReads` and `indexes`
   *   apply. In the positional form, only the hook or `null`.
   * @param raftOptions - In the positional form, the remaining options.
   * @returns A typed handle to the keyspace.
   * @throws `INVALID_KEYSPACE_NAME`, `INVALID_MODULE` or `INVALID_OPTION`.
   */
  async bindKeyspace<
    Value,
    K,
    Command,
    Ret,
    Query,
    QueryRet,
    Calls = unknown,
    Plain = never,
    const Indexes extends IndexDeclarations = Record<never, never>,
  >(
    name: string,
    module: GivenModule<ValuePerKey<Value, K, Command, Ret, Query, QueryRet>, K, Calls, Plain>,
    options?: HookOrOptions<LeaderHook<Value, K, Command, Ret, Query, QueryRet>, Indexes>,
    raftOptions?: Declaring<RaftOptions, Indexes>,
  ): Promise<
    WithIndexes<Calls, Value, NoInfer<Indexes>> & Keyspace<K, Command, Ret, Query, QueryRet, Value>
  > {
    checkKeyspaceName(name);
    await bindKeyspace(this.endpoint, name, module, readOpening(options, undefined, raftOptions));
    return this.handle(name, module);
  }

  /**
   * Opens a set of schedules: recurring tasks that run on one process of the cluster at a time.
   *
   * @param name - The keyspace that stores the schedules. Use it for nothing else.
   * @param options - The lease duration of a run.
   * @returns The handle for managing the schedules.
   * @throws `INVALID_OPTION`, or as `openKeyspace`.
   */
  async openSchedules(name: string, options: SchedulesOptions = {}): Promise<Schedules> {
    const { lease } = checkSchedulesOptions(options);
    const keyspace = await this.openKeyspace(name, scheduleModule, { policy: ONE_SHARD });
    const { endpoint } = this;
    // For a client, the member that opened the keyspace has marked it.
    if (!endpoint.isClient) await markSchedules(endpoint.adminPorts(), name);
    const { nodeName, nodeLog } = endpoint.isClient ? endpoint.gateway().core : endpoint.core();
    return new Schedules({
      node: nodeName,
      lease,
      command: (schedule, command) => keyspace.command(schedule, command),
      query: (schedule) => keyspace.query(schedule, null),
      delayClose: (delay) => keyspace.delayClose(delay),
      names: () => keyspace.keys(),
      failed: (schedule, error) =>
        reportHookFailure(
          { events: endpoint.events, nodeLog },
          `the work of schedule ${JSON.stringify(schedule)}`,
          error,
          { keyspace: name },
          "the work of a schedule",
        ),
    });
  }

  /**
   * Removes a keyspace and its data, after its transactions have finished. Once this resolves, calls
   * on it fail on every node and client. Only members that are cut off with a shard's quorum keep
   * serving it until they learn of the removal.
   *
   * @param name - The keyspace's name.
   * @throws `SHARD_BUSY` if one of them is waiting for an unavailable shard.
   * @throws `NO_SUCH_KEYSPACE`.
   */
  async deregisterKeyspace(name: string): Promise<void> {
    const service = await this.serviceToChange();
    checkKeyspaceName(name);
    await service.deregister(name);
  }

  /**
   * Lists all keyspaces.
   *
   * @returns Their names, sorted.
   */
  async listKeyspaces(): Promise<string[]> {
    const access = await this.currentAccess();
    if (this.endpoint.isClient) return access.names();
    const gateway = this.endpoint.gateway();
    return gateway.core.lookups.after(allKeyspacesLookup(gateway), BRIEF_LOOKUP, () =>
      access.names(),
    );
  }

  /**
   * Reads a keyspace's sharding policy.
   *
   * @param name - The keyspace's name.
   * @returns The policy, or `null` if the keyspace does not exist.
   * @throws `INVALID_KEYSPACE_NAME`.
   */
  async getKeyspacePolicy(name: string): Promise<SplitMergePolicy | null> {
    const service = await this.currentAccess();
    checkKeyspaceName(name);
    return this.afterLookup(name, () => service.policy(name));
  }

  /**
   * Replaces a keyspace's sharding policy.
   *
   * @param name - The keyspace's name.
   * @param policy - The new policy, or `SplitMergePolicy.automatic`. Omitted fields take their
   *   defaults.
   * @throws `INVALID_POLICY` or `NO_SUCH_KEYSPACE`.
   */
  async setKeyspacePolicy(name: string, policy: Policy): Promise<void> {
    const own = copyOptions(policy);
    const service = await this.serviceToChange();
    checkKeyspaceName(name);
    await service.setPolicy(name, checkPolicy(own));
  }

  /**
   * Changes a keyspace's replica count, durability or election timeout online. Replicas are added
   * or removed in the background, one at a time. A move from memory to disk is awaited; if no shard
   * moves for 30 s, the call rejects with `TIMEOUT` and the move continues.
   *
   * @param name - The keyspace's name.
   * @param options - The settings to change.
   * @throws `INVALID_OPTION` or `NO_SUCH_KEYSPACE`.
   */
  async setKeyspaceOptions(name: string, options: GroupOptions): Promise<void> {
    const own = copyOptions(options);
    const service = await this.serviceToChange();
    checkKeyspaceName(name);
    await service.setOptions(name, checkGroupOptions(own));
  }

  /**
   * Adds an index to a keyspace, as declaring it does, and waits for its build.
   *
   * @param keyspace - The keyspace's name.
   * @param name - The index's name.
   * @param declaration - Its fields, alone or with options.
   * @throws `INDEX_CONFLICT` if a different index has the name.
   * @throws `INVALID_OPTION`, `NO_SUCH_KEYSPACE` or `UPGRADE_REQUIRED`.
   * @throws `UNIQUE_VIOLATION` with `duplicates`, if existing keys violate a unique index.
   */
  async createIndex(keyspace: string, name: string, declaration: IndexDeclaration): Promise<void> {
    const index = validateInput("INVALID_OPTION", "The index", () => checkIndex(name, declaration));
    checkNoBrackets(index);
    const service = await this.currentAccess();
    checkKeyspaceName(keyspace);
    await this.afterLookup(keyspace, () => service.indexes.declare(keyspace, [index]));
  }

  /**
   * Removes an index and frees its entries. A process that still declares it adds it again when it
   * next opens the keyspace.
   *
   * @param keyspace - The keyspace's name.
   * @param name - The index's name.
   * @throws `NO_SUCH_INDEX` or `NO_SUCH_KEYSPACE`.
   */
  async dropIndex(keyspace: string, name: string): Promise<void> {
    const service = await this.serviceToChange();
    checkKeyspaceName(keyspace);
    checkIndexName(name);
    await service.dropIndex(keyspace, name);
  }

  /**
   * Describes a keyspace's declared indexes.
   *
   * @param keyspace - The keyspace's name.
   * @returns Each index's definition, the progress of its build, and the keys that it cannot hold.
   * @throws `NO_SUCH_KEYSPACE`, or `NO_LEADER` if a shard is unavailable.
   */
  async listIndexes(keyspace: string): Promise<IndexStatus[]> {
    const service = await this.endpoint.access();
    checkKeyspaceName(keyspace);
    return service.indexes.list(keyspace);
  }

  /**
   * Atomically updates one key. The command is linearizable, durable and applied exactly once.
   *
   * @param keyspace - The keyspace's name.
   * @param key - The key to update.
   * @param arg - The argument for the module's `command`.
   * @param options - Timeout, retries, abort signal and idempotency key.
   * @returns The module's result, once the change is committed.
   * @throws `COMMAND_FAILED` if the module throws.
   * @throws `INVALID_KEY` or `DATA_CLONE` if the key or argument cannot be encoded.
   * @throws `NO_LEADER`, `TIMEOUT`, `SHARD_TRANSITION_TIMEOUT`, `OVERLOADED` or `ABORTED`. The
   *   error's `outcome` says whether the command may have been applied.
   * @example
   * ```ts
   * await RaftKV.command("counters", "sales", { add: 1 });
   * ```
   */
  command(keyspace: string, key: Key, arg: unknown, options?: CommandOptions): Promise<unknown> {
    return this.keyspace(keyspace).command(key, arg, options);
  }

  /**
   * Reads one key. Linearizable unless `consistency` is `"stale"`.
   *
   * @param keyspace - The keyspace's name.
   * @param key - The key to read.
   * @param arg - The argument for the module's `query`.
   * @param options - Timeout, retries, abort signal and consistency.
   * @returns The module's result, or `undefined` if the key does not exist.
   * @throws `QUERY_FAILED` if the module throws; otherwise as `command`.
   * @example
   * ```ts
   * await RaftKV.query("counters", "sales", "total", { consistency: "stale" });
   * ```
   */
  query(keyspace: string, key: Key, arg: unknown, options?: CallOptions): Promise<unknown> {
    return this.keyspace(keyspace).query(key, arg, options);
  }

  /**
   * Starts a one-shot transaction: commands and queries on any keys of any keyspaces, which take
   * effect together or not at all. Prefer it to `transaction` if no call depends on another's result.
   * A chain of calls has a tuple of results. In a loop they are `unknown`, unless you name their
   * type, as in `atomic<number[]>()`.
   *
   * @returns An operation to add calls to. Nothing happens until its `commit`.
   * @example
   * ```ts
   * const [left] = await RaftKV.atomic()
   *   .command(counters, "stock", { add: -1 })
   *   .command(counters, "sales", { add: 1 })
   *   .commit({ id: "order-17" });
   * ```
   */
  atomic<Results extends unknown[] = NoResults>(): AtomicOperation<NoInfer<Results>> {
    return new AtomicOperation(this.transactions);
  }

  /**
   * Runs an interactive transaction: strictly serializable, and applied exactly once. The callback
   * runs again if a key that it used has changed, so it must have no other effects.
   *
   * @param callback - Makes its calls through `tx`. If it throws, nothing is applied.
   * @param options - Total timeout, abort signal and idempotency key.
   * @returns The callback's result, once its changes are committed.
   * @throws `CONFLICT` if the timeout passes before it has had its turn on contended keys.
   * @throws The callback's exception, or as `AtomicOperation.commit`.
   * @example
   * ```ts
   * await RaftKV.transaction(async (tx) => {
   *   const stock = tx.at(counters, "stock");
   *   if (await stock.total()) await stock.add(-1);
   * });
   * ```
   */
  transaction<Result>(
    callback: (tx: Transaction) => Result | PromiseLike<Result>,
    options?: TransactionOptions,
  ): Promise<Result> {
    try {
      if (typeof callback !== "function") {
        const message = "transaction takes a function such as async (tx) => { ... }";
        throw new RaftKVError("INVALID_ARGUMENT", message);
      }
      const { transactions: host, endpoint } = this;
      const run = (settings: TransactionSettings) =>
        new InteractiveRun(host, settings, (calls) => callback(new Transaction(host, calls))).run();
      const settings = resolveTransactionOptions(options);
      const result = endpoint.traced(COMMAND_TRACES, "transaction", {}, settings, run);
      return endpoint.delays.follow(result) as Promise<Result>;
    } catch (error) {
      return refuse(error);
    }
  }

  /**
   * Reads keyspaces while writes continue. The view never changes, has every write that was
   * acknowledged before the call, and has each transaction whole or not at all.
   *
   * @param keyspaces - The handles, names or stores that the callback reads.
   * @param callback - Reads through `view`. It runs again on a new snapshot if a member fails.
   * @param options - Total timeout and abort signal.
   * @returns The callback's result.
   * @throws `SNAPSHOT_EXPIRED` if the snapshot exceeds its timeout or its share of memory.
   * @throws The callback's exception, `NO_LEADER`, `OVERLOADED` or `UPGRADE_REQUIRED`.
   * @example
   * ```ts
   * await RaftKV.snapshot([counters], (view) => view.keyspace(counters).count());
   * ```
   */
  snapshot<Result>(
    keyspaces: readonly SnapshotSource[],
    callback: (view: Snapshot) => Result | PromiseLike<Result>,
    options?: SnapshotOptions,
  ): Promise<Result> {
    try {
      const run = planSnapshot(this.transactions, keyspaces, callback);
      const { endpoint } = this;
      const settings = resolveSnapshotOptions(options);
      return endpoint.delays.follow(endpoint.traced(QUERY_TRACES, "snapshot", {}, settings, run));
    } catch (error) {
      return refuse(error);
    }
  }

  /**
   * Folds over a keyspace's shard names, in range order.
   *
   * @param keyspace - The keyspace's name.
   * @param initial - The initial accumulator.
   * @param reducer - Receives a shard name and the accumulator, and returns the next accumulator.
   * @returns The final accumulator.
   * @throws `NO_SUCH_KEYSPACE`, or `INVALID_ARGUMENT` if `reducer` throws or is not a function.
   */
  async reduceKeyspaceShardNames<Accumulator>(
    keyspace: string,
    initial: Accumulator,
    reducer: (name: string, accumulated: Accumulator) => Accumulator,
  ): Promise<Accumulator> {
    const service = await this.currentAccess();
    checkKeyspaceName(keyspace);
    if (typeof reducer !== "function") {
      throw new RaftKVError("INVALID_ARGUMENT", "the third argument must be a function");
    }
    let accumulated = initial;
    for (const name of await this.afterLookup(keyspace, () => service.shardNames(keyspace))) {
      try {
        accumulated = reducer(name, accumulated);
      } catch (cause) {
        throw new RaftKVError("INVALID_ARGUMENT", `the reducer threw at shard ${name}`, { cause });
      }
    }
    return accumulated;
  }

  /**
   * Lists the keys of one shard. Use `keys` to avoid missing keys during a merge.
   *
   * @param shard - The shard's name.
   * @returns Its keys, or none if it was merged into its left neighbour.
   * @throws `NO_SUCH_SHARD` if no registered keyspace has or had this shard.
   */
  async listKeysInShard(shard: string): Promise<Key[]> {
    const read = async () => (await this.currentAccess()).keysInShard(shard);
    return this.endpoint.traced(QUERY_TRACES, "listKeysInShard", { group: shard }, {}, read);
  }

  /**
   * Runs a command on every key of one shard, in batches of hundreds, and discards the results. A
   * shard that was merged away has no keys; use `Keyspace.commandOnAllKeys` to miss none.
   *
   * @param shard - The shard's name.
   * @param arg - The argument for the module's `command`.
   * @param options - Timeout, retries and abort signal.
   * @returns The number of keys that changed.
   * @throws `NO_SUCH_SHARD`, or as `Keyspace.commandOnAllKeys`.
   */
  commandOnAllKeysInShard(shard: string, arg: unknown, options?: CallOptions): Promise<number> {
    return this.endpoint.delays.follow(
      this.endpoint.traced(COMMAND_TRACES, "commandOnAllKeysInShard", { group: shard }, {}, () =>
        this.sendToShard(shard, arg, options),
      ),
    );
  }

  private async sendToShard(shard: string, arg: unknown, options?: CallOptions): Promise<number> {
    const argument = copyArgument(arg);
    const call = resolveCallOptions(options);
    const service = await this.endpoint.access();
    if (this.endpoint.isClient) await this.endpoint.remote().catchUp(call);
    return service.commandOnAllKeys(shard, argument, call);
  }

  /**
   * Iterates over a keyspace's keys. A key that exists throughout is yielded exactly once, even
   * during splits and merges.
   *
   * @param keyspace - The keyspace's name.
   * @returns The keys in hash order.
   * @throws `NO_SUCH_KEYSPACE` or `NO_LEADER` during iteration.
   */
  keys(keyspace: string): AsyncIterable<Key> {
    return this.keyspace(keyspace).keys();
  }

  /**
   * Reads one page of an ordered keyspace in key order, like `Keyspace.list`.
   *
   * @param keyspace - The keyspace's name.
   * @param options - The key range, direction, page size, cursor and query.
   * @returns The entries, and a cursor unless this is the last page.
   * @throws `NO_SUCH_KEYSPACE`, or as `Keyspace.list`.
   */
  list(
    keyspace: string,
    options: ListOptions & { readonly query?: unknown } = {},
  ): Promise<ListPage<Key, unknown>> {
    return this.keyspace(keyspace).list(options as ListOptions & { readonly query: unknown });
  }

  /**
   * Describes a keyspace's shards.
   *
   * @param keyspace - The keyspace's name.
   * @returns Each shard's range, leader, members and statistics, in range order.
   * @throws `NO_SUCH_KEYSPACE`.
   */
  shards(keyspace: string): Promise<ShardInformation[]> {
    return this.keyspace(keyspace).shards();
  }

  /** The caller's signature supplies the handle's type. */
  private handle(name: string, module: unknown): never {
    const { endpoint } = this;
    const isNamed = module instanceof NamedModule;
    return (
      isNamed ? new NamedKeyspace(name, endpoint, module) : new Keyspace(name, endpoint)
    ) as never;
  }

  private keyspace(name: string): Keyspace<Key, unknown, unknown, unknown, unknown> {
    const known = this.opened.get(name);
    if (known !== undefined) return known;
    const keyspace = new Keyspace<Key, unknown, unknown, unknown, unknown>(name, this.endpoint);
    // Caching unknown names would let callers grow the map without bound.
    if (this.endpoint.isRegistered(name)) this.opened.set(name, keyspace);
    return keyspace;
  }

  /** For answers that come from the directory, a client first refreshes its copy. */
  private async currentAccess(): Promise<KeyspaceAccess> {
    const access = await this.endpoint.access();
    if (this.endpoint.isClient) await this.endpoint.remote().catchUp();
    return access;
  }

  private afterLookup<T>(keyspace: string, read: () => T): Promise<T> {
    const gateway = this.endpoint.gateway();
    return gateway.core.lookups.after(routesLookup(gateway, keyspace), limitOf(DEFAULT_CALL), read);
  }

  /** Throws while `close` is waiting, which would interrupt a keyspace change halfway. */
  private async serviceToChange() {
    await scheduler.yieldIfDue();
    const node = this.endpoint.member();
    const service = await node.service();
    node.core();
    return service;
  }
}

const ONE_OPENING = "Pass the hook, the policy and the options as one object.";

guardArguments(RaftKVFunctions, "RaftKV", {
  init: "",
  registerKeyspace: { takes: "name, module, options, policy, raftOptions", remedy: ONE_OPENING },
  openKeyspace: { takes: "name, module, options, policy, raftOptions", remedy: ONE_OPENING },
  bindKeyspace: {
    takes: "name, module, options, raftOptions",
    remedy: "Pass the hook and the options as one object.",
  },
  openSchedules: "name, options",
  deregisterKeyspace: {
    takes: "name",
    remedy: "It removes one keyspace with all of its data.",
    isHandler: true,
  },
  listKeyspaces: "",
  getKeyspacePolicy: "name",
  setKeyspacePolicy: "name, policy",
  setKeyspaceOptions: "name, options",
  createIndex: {
    takes: "keyspace, name, declaration",
    remedy:
      'Pass the fields and options as one object, such as { fields: ["email"], unique: true }.',
    isStrict: true,
  },
  dropIndex: { takes: "keyspace, name", remedy: "Call it once for each index.", isStrict: true },
  listIndexes: {
    takes: "keyspace",
    remedy: "To describe one index, call its status().",
    isStrict: true,
  },
  command: "keyspace, key, argument, options",
  query: "keyspace, key, argument, options",
  atomic: {
    takes: "",
    remedy: "Pass options to its commit(), or a callback to transaction().",
    fails: throws,
  },
  transaction: "callback, options",
  snapshot: "keyspaces, callback, options",
  reduceKeyspaceShardNames: "keyspace, initial, reducer",
  listKeysInShard: { takes: "shard", remedy: "Filter the results in your own code." },
  commandOnAllKeysInShard: "shard, argument, options",
  keys: { takes: "keyspace", remedy: UNORDERED, fails: throws },
  list: "keyspace, options",
  shards: "keyspace",
});
