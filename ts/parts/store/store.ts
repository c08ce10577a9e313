/** The plain key-value store. */

import { checkOptions, invalidOption } from "../../base/validation.ts";
import { CLEANUP, failsToIterate, guardArguments, throws } from "../../calls/argument-guards.ts";
import { BurstOptions } from "../../config/options/call-options.ts";
import { Snapshot } from "../../node/api/snapshot.ts";
import type {
  AtomicOperation,
  CallOptions,
  ClearOptions,
  CommandOptions,
  Key,
  KeyRangeOptions,
  ListEntry,
  ListOptions,
  ListPage,
  NoResults,
  RaftKVFunctions,
  SnapshotOptions,
  Transaction,
  TransactionOptions,
  WatchOptions,
} from "../../node/core-api.ts";
import { StoreAtomicOperation } from "./atomic.ts";
import { closedError, StoreLifecycle } from "./lifecycle.ts";
import type { StoreListing, StoreListOptions } from "./listing.ts";
import { allWritten, listOf } from "./many.ts";
import { checkCommand, type StoreCommand, type StoreKeyspace } from "./module.ts";
import { StoreIndex } from "./store-index.ts";
import { StoreTransaction } from "./transaction.ts";
import { type StoreWatch, watchUntilClosed } from "./watch.ts";

/** Options of a write to a {@link Store}. */
export interface StoreWriteOptions extends Omit<CommandOptions, "consistency"> {
  /** Milliseconds until the key expires, or `Infinity` for no expiry. */
  readonly ttl?: number | undefined;
}

/** Options of a listing whose prefix is an array, so that all its keys are arrays. */
export interface StoreTupleListOptions extends ListOptions {
  readonly prefix: readonly Key[];
}

/** The keys of a listing with these options. */
export type StoreListedKey<Options> = Options extends StoreTupleListOptions ? readonly Key[] : Key;

/**
 * The methods of a {@link Store} that read, as of a snapshot. Once its callback has ended, they
 * reject with `SNAPSHOT_EXPIRED`.
 */
export type StoreSnapshot<Value = unknown> = Pick<Store<Value>, (typeof READ_METHODS)[number]>;

const READ_METHODS = [
  "get",
  "getMany",
  "ttl",
  "list",
  "entries",
  "count",
  "keys",
  "index",
] as const;
const WRITE_OPTIONS: readonly (keyof StoreWriteOptions)[] = [
  "ttl",
  "id",
  "signal",
  "timeout",
  "retry",
  "retryInterval",
  "shardLockRetry",
  "shardLockRetryInterval",
];
const MANY_OPTIONS = WRITE_OPTIONS.filter((name) => name !== "id");
const DELETE_MANY_OPTIONS = MANY_OPTIONS.filter((name) => name !== "ttl");

/**
 * A key-value store, created by {@link openStore}. Each operation on a key is atomic and
 * linearizable, and each write is applied exactly once.
 *
 * Besides the errors listed for them, methods reject with `CLOSED` after `close`, and with the
 * errors of `RaftKV.command` or `RaftKV.query`.
 */
export class Store<Value = unknown> implements AsyncDisposable {
  private readonly functions: RaftKVFunctions;
  private readonly keyspace: StoreKeyspace;
  private readonly lifecycle: StoreLifecycle;
  private readonly listing: StoreListing;

  /** @internal Created by `openStore`. */
  constructor(
    kv: RaftKVFunctions,
    keyspace: StoreKeyspace,
    lifecycle: StoreLifecycle,
    listing: StoreListing,
  ) {
    this.functions = kv;
    this.keyspace = keyspace;
    this.lifecycle = lifecycle;
    this.listing = listing;
  }

  /**
   * The store's node or client, for opening queues, locks, keyspaces and other stores beside it.
   * Once this is read, a node that `openStore` started keeps the process alive until `close`.
   *
   * @example
   * ```ts
   * const mails = await openQueue("mails", { kv: store.kv });
   * ```
   */
  get kv(): RaftKVFunctions {
    this.lifecycle.shareNode();
    return this.functions;
  }

  /** @internal The keyspace that `kv.snapshot` pins for this store. */
  get snapshotKeyspace(): StoreKeyspace {
    return this.keyspace;
  }

  /**
   * Reads a key.
   *
   * @param key - The key to read.
   * @param options - Timeout, retries, abort signal and consistency.
   * @returns A copy of the value, or `undefined` if the key does not exist.
   */
  get<T extends Value = Value>(key: Key, options?: CallOptions): Promise<T | undefined> {
    return this.lifecycle.run(() => this.keyspace.query(key, "get", options) as Promise<T>);
  }

  /**
   * Reads several keys. Each is read separately, so the result is not a snapshot.
   *
   * @param keys - The keys to read.
   * @param options - As for `get`.
   * @returns The values in the order of `keys`, with `undefined` for missing keys.
   * @throws `INVALID_OPTION` if `keys` is not an array.
   */
  getMany<T extends Value = Value>(
    keys: readonly Key[],
    options?: CallOptions,
  ): Promise<(T | undefined)[]> {
    return this.lifecycle.run(() => this.keyspace.queryMany(keys, "get", options) as Promise<T[]>);
  }

  /**
   * Writes a key, replacing its value and its TTL.
   *
   * @param key - The key to write.
   * @param value - Any storable value except `undefined`.
   * @param options - The TTL (default: none), idempotency key, timeout, retries and abort signal.
   * @throws `INVALID_KEY`, `INVALID_OPTION` or `DATA_CLONE` for an invalid argument.
   */
  async set(key: Key, value: Value, options?: StoreWriteOptions): Promise<void> {
    await this.write(key, { type: "set", value }, options);
  }

  /**
   * Writes several keys, each as `set` does. It is not atomic: others can see some of the writes
   * before the rest, and a failure can leave some applied. Use `atomic` for all or nothing.
   *
   * @param entries - Up to 100,000 `[key, value]` pairs, such as a `Map`. A repeated key gets its
   *   last value.
   * @param options - As for `set`, without `id`. The TTL applies to every key.
   * @throws As `set`, once all writes have ended. The error's `outcomes` says for each entry whether
   *   it was applied. Without `outcomes`, nothing was written.
   * @example
   * ```ts
   * await store.setMany([
   *   ["ada", 1],
   *   ["grace", 2],
   * ]);
   * ```
   */
  async setMany(
    entries: Iterable<readonly [Key, Value]>,
    options?: Omit<StoreWriteOptions, "id">,
  ): Promise<void> {
    await this.lifecycle.run(() => {
      if (options !== undefined) checkOptions(options, MANY_OPTIONS);
      const { ttl, ...call } = options ?? {};
      const pairs = "[key, value] pairs, such as a Map or Object.entries(object)";
      const writes = listOf("entries", entries, pairs).map((entry): [Key, StoreCommand] => {
        if (!Array.isArray(entry) || entry.length !== 2)
          throw invalidOption("Each entry", entry, "a [key, value] pair");
        const [key, value] = entry as [Key, Value];
        return [key, ttl === undefined ? { type: "set", value } : { type: "set", value, ttl }];
      });
      return this.sendMany(writes, options && call);
    });
  }

  /**
   * Writes a key only if it does not exist.
   *
   * @param key - The key to create.
   * @param value - Any storable value except `undefined`.
   * @param options - As for `set`.
   * @returns Whether the key was created.
   * @throws As `set`.
   */
  setIfAbsent(key: Key, value: Value, options?: StoreWriteOptions): Promise<boolean> {
    return this.write(key, { type: "setIfAbsent", value }, options);
  }

  /**
   * Writes a key only if its value is deeply equal to `expected`.
   *
   * @param key - The key to update.
   * @param expected - The required value, or `undefined` to require that the key does not exist.
   * @param value - The new value, or `undefined` to delete the key.
   * @param options - As for `set`, but without `ttl` the key keeps its TTL.
   * @returns Whether the value matched and was replaced.
   * @throws As `set`.
   */
  async compareAndSet(
    key: Key,
    expected: Value | undefined,
    value: Value | undefined,
    options?: StoreWriteOptions,
  ): Promise<boolean> {
    // A forgotten argument must not delete the key.
    if (arguments.length < 3) {
      throw invalidOption(
        "The number of arguments",
        arguments.length,
        "3 or 4: key, expected, value",
      );
    }
    return this.write(key, { type: "compareAndSet", expected, value }, options);
  }

  /**
   * Adds to a number. A missing key counts as 0.
   *
   * @param key - The key to update.
   * @param amount - A finite number, which may be negative. Default: 1.
   * @param options - As for `set`, but `ttl` applies only if this call creates the key.
   * @returns The new value.
   * @throws `COMMAND_FAILED` if the value is not a number or would leave the safe integer range.
   */
  increment(key: Key, amount?: number, options?: StoreWriteOptions): Promise<number>;
  /**
   * Adds to a bigint. A missing key counts as `0n`.
   *
   * @param key - The key to update.
   * @param amount - The amount, which may be negative.
   * @param options - As for `set`, but `ttl` applies only if this call creates the key.
   * @returns The new value.
   * @throws `COMMAND_FAILED` if the value is not a bigint.
   */
  increment(key: Key, amount: bigint, options?: StoreWriteOptions): Promise<bigint>;
  increment(
    key: Key,
    amount: number | bigint = 1,
    options?: StoreWriteOptions,
  ): Promise<number | bigint> {
    return this.write(key, { type: "increment", amount }, options);
  }

  /**
   * Deletes one key. An array is a single key, not a list or a prefix.
   *
   * @param key - The key to delete.
   * @param options - Idempotency key, timeout, retries and abort signal.
   * @returns Whether the key existed.
   */
  delete(key: Key, options?: CommandOptions): Promise<boolean> {
    return this.lifecycle.run(() => this.send(key, { type: "delete" }, options));
  }

  /**
   * Deletes several keys, each as `delete` does. Like `setMany`, it is not atomic.
   *
   * @param keys - Up to 100,000 keys.
   * @param options - Timeout, retries and abort signal.
   * @returns How many of the keys existed.
   * @throws As `setMany`.
   */
  deleteMany(
    keys: readonly Key[] | ReadonlySet<Key>,
    options?: Omit<CommandOptions, "id">,
  ): Promise<number> {
    return this.lifecycle.run(async () => {
      if (options !== undefined) checkOptions(options, DELETE_MANY_OPTIONS);
      // A byte array is one key, although it is iterable.
      if (ArrayBuffer.isView(keys)) throw invalidOption("The list of keys", keys, "an array");
      const list = listOf("keys", keys, "an array");
      const existed = await this.sendMany(
        list.map((key) => [key, { type: "delete" }]),
        options,
      );
      return existed.filter(Boolean).length;
    });
  }

  /**
   * Reads a key's remaining time to live.
   *
   * @param key - The key to read.
   * @param options - As for `get`.
   * @returns Milliseconds, `Infinity` if the key has no TTL, or `undefined` if it does not exist.
   */
  ttl(key: Key, options?: CallOptions): Promise<number | undefined> {
    return this.lifecycle.run(() => this.keyspace.query(key, "ttl", options) as Promise<number>);
  }

  /**
   * Replaces a key's TTL without changing its value.
   *
   * @param key - The key to update.
   * @param ttl - Milliseconds from now, or `Infinity` to clear the TTL.
   * @param options - As for `delete`.
   * @returns Whether the key exists.
   * @throws `INVALID_OPTION` if `ttl` is invalid.
   */
  expire(key: Key, ttl: number, options?: CommandOptions): Promise<boolean> {
    return this.lifecycle.run(() => this.send(key, { type: "expire", ttl }, options));
  }

  /**
   * Starts a one-shot transaction: checks, reads and writes that take effect together or not at all.
   *
   * @param operation - An operation from `kv.atomic()` of the store's node or client. The steps are
   *   appended to it, so that they commit together with those on other keyspaces.
   * @returns A builder. Nothing is sent before its `commit`.
   * @throws `INVALID_OPTION` if `operation` is of another type.
   * @example
   * ```ts
   * const { ok } = await store
   *   .atomic()
   *   .check(["emails", email], undefined)
   *   .set(["emails", email], id)
   *   .set(["users", id], { email })
   *   .commit();
   * ```
   */
  atomic<Results extends unknown[] = NoResults>(
    operation?: AtomicOperation<Results>,
  ): StoreAtomicOperation<Value, Results> {
    if (operation !== undefined && typeof operation?.invalidate !== "function") {
      throw invalidOption(
        "The argument of atomic",
        operation,
        "the result of kv.atomic(), or omitted",
      );
    }
    return new StoreAtomicOperation(
      this.keyspace,
      this.lifecycle,
      operation ?? this.functions.atomic(),
    );
  }

  /**
   * Runs an interactive transaction. Its reads and writes take effect at one instant, or not at all.
   *
   * @param callback - Reads and writes through `tx`. It runs again after a conflict, so it must have
   *   no other side effects. If it throws, nothing changes.
   * @param options - Idempotency key, timeout and abort signal.
   * @returns The callback's result, once the transaction has committed.
   * @throws The callback's error, or the errors of `RaftKV.transaction`.
   * @example
   * ```ts
   * await store.transaction(async (tx) => {
   *   const cart = (await tx.get<string[]>("cart")) ?? [];
   *   await tx.set("cart", [...cart, "lamp"]);
   *   await tx.increment(["reserved", "lamp"]);
   * });
   * ```
   */
  transaction<Result>(
    callback: (tx: StoreTransaction<Value>) => Result | PromiseLike<Result>,
    options?: TransactionOptions,
  ): Promise<Result> {
    return this.lifecycle.run(() => {
      if (typeof callback !== "function") {
        throw invalidOption("The callback", callback, "a function such as async (tx) => { ... }");
      }
      const run = async (tx: Transaction) => callback(new StoreTransaction(this.keyspace, tx));
      return this.functions.transaction(run, options);
    });
  }

  /**
   * Reads the store while writes continue, with the guarantees of `RaftKV.snapshot`.
   *
   * @param callback - Reads through `view`. It runs again on a new snapshot if a member fails.
   * @param options - Total timeout and abort signal.
   * @returns The callback's result.
   * @throws The callback's error, or the errors of `RaftKV.snapshot`.
   * @example
   * ```ts
   * const [carts, orders] = await store.snapshot((view) =>
   *   Promise.all([view.count({ prefix: ["carts"] }), view.count({ prefix: ["orders"] })]),
   * );
   * ```
   */
  snapshot<Result>(
    callback: (view: StoreSnapshot<Value>) => Result | PromiseLike<Result>,
    options?: SnapshotOptions,
  ): Promise<Result> {
    return this.lifecycle.run(() => {
      if (typeof callback !== "function") {
        throw invalidOption("The callback", callback, "a function such as async (view) => { ... }");
      }
      const run = (view: Snapshot) => callback(this.pinnedBy(view));
      return this.functions.snapshot([this.keyspace], run, options);
    });
  }

  /**
   * Joins a snapshot that also includes other stores or keyspaces.
   *
   * @param view - The callback's argument in `kv.snapshot` of the store's node or client.
   * @returns This store's reads, as of that snapshot.
   * @throws `INVALID_ARGUMENT` if the snapshot does not include this store, or `CLOSED`.
   */
  in(view: Snapshot): StoreSnapshot<Value>;
  /**
   * Joins a transaction that also uses other stores or keyspaces.
   *
   * @param tx - The callback's argument in `kv.transaction` of the store's node or client.
   * @returns This store's methods, as part of that transaction.
   * @throws `INVALID_OPTION` if `tx` is of another type, or `CLOSED`.
   * @example
   * ```ts
   * await RaftKV.transaction(async (tx) => {
   *   await stock.in(tx).increment("lamp", -1);
   *   await orders.in(tx).set(7, { article: "lamp" });
   * });
   * ```
   */
  in(tx: Transaction): StoreTransaction<Value>;
  in(tx: Transaction | Snapshot): StoreTransaction<Value> | StoreSnapshot<Value> {
    if (tx instanceof Snapshot) {
      if (this.lifecycle.isClosed) throw closedError();
      return this.pinnedBy(tx);
    }
    if (typeof tx?.query !== "function" || "commit" in tx) {
      throw invalidOption("The transaction", tx, "the argument of a kv.transaction callback");
    }
    if (this.lifecycle.isClosed) throw closedError();
    return new StoreTransaction(this.keyspace, tx);
  }

  /**
   * Reads one page of keys and values in key order, with the guarantees of `Keyspace.list`. The
   * first listing of a store builds its index and waits for that; see the `ordered` option.
   *
   * @param options - The prefix, range, direction, page size and cursor, and those of `get`.
   *   `values: false` lists only the keys.
   * @returns The entries, and a cursor unless this is the last page.
   * @throws `INVALID_OPTION`, `INVALID_KEY` or `INVALID_CURSOR` for an invalid argument.
   * @example
   * ```ts
   * const { entries, cursor } = await store.list({ prefix: ["orders"], reverse: true, limit: 20 });
   * ```
   */
  list<T extends Value = Value>(
    options: StoreTupleListOptions & { readonly values?: true | undefined },
  ): Promise<ListPage<readonly Key[], T>>;
  /** As above, for keys of any type. */
  list<T extends Value = Value>(
    options?: ListOptions & { readonly values?: true | undefined },
  ): Promise<ListPage<Key, T>>;
  /** As above, possibly without values. */
  list<Options extends StoreListOptions>(
    options: Options,
  ): Promise<ListPage<StoreListedKey<Options>, Value | undefined>>;
  list(...args: unknown[]): Promise<ListPage<Key, unknown>> {
    return this.listing.page(args);
  }

  /**
   * Iterates over what `list` returns page by page.
   *
   * @param options - As for `list`, except that `limit` is the total number of entries.
   * @returns The keys and values in key order.
   * @throws As `list`, during iteration.
   * @example
   * ```ts
   * for await (const { key, value } of store.entries({ prefix: ["users"] })) {
   *   console.log(key[1], value);
   * }
   * ```
   */
  entries<T extends Value = Value>(
    options: StoreTupleListOptions & { readonly values?: true | undefined },
  ): AsyncGenerator<ListEntry<readonly Key[], T>, void, undefined>;
  /** As above, for keys of any type. */
  entries<T extends Value = Value>(
    options?: ListOptions & { readonly values?: true | undefined },
  ): AsyncGenerator<ListEntry<Key, T>, void, undefined>;
  /** As above, possibly without values. */
  entries<Options extends StoreListOptions>(
    options: Options,
  ): AsyncGenerator<ListEntry<StoreListedKey<Options>, Value | undefined>, void, undefined>;
  entries(...args: unknown[]): AsyncGenerator<ListEntry<Key, unknown>, void, undefined> {
    return this.listing.entries(args);
  }

  /**
   * Returns the handle to an index that the option `indexes` has declared.
   *
   * @param name - The index's name. If there is no such index, the handle's methods reject.
   * @returns The handle, with `list`, `entries` and `count`.
   */
  index(name: string): StoreIndex<Value> {
    return new StoreIndex(this.keyspace.index(name), this.lifecycle);
  }

  /**
   * Counts keys on their leaders, with the guarantees of `Keyspace.count`. A prefix or range uses
   * the index of `list`.
   *
   * @param options - The prefix or range, and the options of `get`. Default: all keys.
   * @returns The number of keys.
   * @throws The errors of `list`.
   * @example
   * ```ts
   * const users = await store.count({ prefix: ["users"] });
   * ```
   */
  count(options?: KeyRangeOptions): Promise<number>;
  count(...args: unknown[]): Promise<number> {
    return this.listing.select("count", args);
  }

  /**
   * Deletes keys on their leaders, with the guarantees of `Keyspace.clear`. It is not atomic, and
   * keys that are written meanwhile may remain. A prefix or range uses the index of `list`.
   *
   * @param options - The prefix or range, the timeout of each step, retries and abort signal.
   *   Default: all keys.
   * @returns The exact number of keys that this call deleted.
   * @throws `INVALID_OPTION` if a selector is `undefined`, empty or misspelt, or as `count`. If
   *   `outcome` is `"unknown"`, some keys may have been deleted; call it again to finish.
   * @example
   * ```ts
   * const deleted = await store.clear({ prefix: ["carts", "ada"] });
   * ```
   */
  clear(options?: ClearOptions): Promise<number>;
  clear(...args: unknown[]): Promise<number> {
    return this.listing.select("clear", args);
  }

  /**
   * Iterates over all keys. A key that exists throughout is yielded exactly once.
   *
   * @returns The keys, in no particular order.
   */
  async *keys(): AsyncGenerator<Key, void, undefined> {
    const keys = this.keyspace.keys();
    try {
      for (;;) {
        const { done, value } = await this.lifecycle.run(() => keys.next());
        if (done) return;
        yield value;
      }
    } finally {
      await keys.return();
    }
  }

  /**
   * Streams changes made by any process, with the guarantees of `Keyspace.watch`. Waiting for a
   * change keeps the process alive.
   *
   * @param options - Keys or prefix, initial values, resume token and abort signal.
   * @returns An async iterable that can be consumed once, and ends when the store closes.
   * @throws `INVALID_OPTION` or `INVALID_KEY`.
   */
  watch<T extends Value = Value>(options?: WatchOptions<Key>): StoreWatch<T> {
    return watchUntilClosed(this.lifecycle, () => this.keyspace.watch<T>(options));
  }

  /**
   * Ends the store's watches, waits for its calls in flight, and closes the node if `openStore`
   * started it. Idempotent.
   */
  close(): Promise<void> {
    return this.lifecycle.close();
  }

  /** Closes the store at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Its reads have their own lifecycle, so that `close` lets the callback finish. */
  private pinnedBy(view: Snapshot): StoreSnapshot<Value> {
    const [keyspace, lifecycle] = [view.pin(this.keyspace) as StoreKeyspace, new StoreLifecycle()];
    const listing = this.listing.on(keyspace, lifecycle);
    const store = new Store<Value>(this.functions, keyspace, lifecycle, listing);
    return Object.fromEntries(READ_METHODS.map((name) => [name, store[name].bind(store)])) as never;
  }

  private write<T>(key: Key, command: StoreCommand, options?: StoreWriteOptions): Promise<T> {
    return this.lifecycle.run(() => {
      if (options === undefined) return this.send(key, command, undefined);
      checkOptions(options, WRITE_OPTIONS);
      const { ttl, ...call } = options;
      return this.send(key, ttl === undefined ? command : { ...command, ttl }, call);
    });
  }

  private sendMany(
    writes: readonly (readonly [Key, StoreCommand])[],
    call: CommandOptions | undefined,
  ): Promise<unknown[]> {
    for (const [key, command] of writes) checkCommand(key, command);
    const burst = new BurstOptions(call, writes[0]?.[1].type === "set");
    return allWritten(writes.map(([key, command]) => this.keyspace.command(key, command, burst)));
  }

  private send<T>(key: Key, command: StoreCommand, call: CommandOptions | undefined): Promise<T> {
    checkCommand(key, command);
    return this.keyspace.command(key, command, call) as Promise<T>;
  }
}

const ONE_OBJECT = "Pass the selector and the options as one object.";

guardArguments(Store, "store", {
  get: "key, options",
  getMany: "keys, options",
  set: "key, value, options",
  setMany: { takes: "entries, options", remedy: "Pass the entries as one array.", isStrict: true },
  setIfAbsent: "key, value, options",
  compareAndSet: "key, expected, value, options",
  increment: "key, amount, options",
  delete: "key, options",
  deleteMany: { takes: "keys, options", remedy: "Pass the keys as one array.", isStrict: true },
  ttl: "key, options",
  expire: "key, ttl, options",
  atomic: { takes: "operation", fails: throws },
  transaction: "callback, options",
  snapshot: "callback, options",
  in: { takes: "transaction", fails: throws },
  list: { takes: "options", remedy: ONE_OBJECT },
  entries: { takes: "options", remedy: ONE_OBJECT, fails: failsToIterate },
  index: {
    takes: "name",
    remedy: "Pass the terms to its list or get, and declare its fields when you open the store.",
    isStrict: true,
    fails: throws,
  },
  count: { takes: "options", remedy: ONE_OBJECT },
  keys: { takes: "", remedy: "Use entries({ prefix }) to select keys.", fails: failsToIterate },
  watch: { takes: "options", fails: throws },
  close: CLEANUP,
});
