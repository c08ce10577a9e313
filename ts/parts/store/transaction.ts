/** The store's methods inside an interactive transaction. */

import { invalidOption, rejectOnThrow } from "../../base/validation.ts";
import { guardArguments, throws } from "../../calls/argument-guards.ts";
import type { Key, Transaction } from "../../node/core-api.ts";
import type { JobOptions } from "../queue/job.ts";
import type { Queue } from "../queue/queue.ts";
import type { StoreIncrementOptions } from "./atomic.ts";
import { checkCommand, type StoreCommand, type StoreKeyspace } from "./module.ts";
import { enqueueCommand, type StoreTtlOptions, withOptions } from "./steps.ts";

/**
 * A store's view of a transaction, from `Store.transaction` or `Store.in`. The methods match those
 * of {@link Store}, with `ttl` as their only option. Reads see the transaction's own writes, which
 * nobody else sees before it commits.
 */
export class StoreTransaction<Value = unknown> {
  private readonly keyspace: StoreKeyspace;
  private readonly transaction: Transaction;

  /** @internal Created by `Store.transaction` and `Store.in`. */
  constructor(keyspace: StoreKeyspace, transaction: Transaction) {
    this.keyspace = keyspace;
    this.transaction = transaction;
  }

  /** Writes that run at the commit and never conflict, such as `tx.defer.increment("sold")`. */
  get defer(): StoreDeferredWrites<Value> {
    return new StoreDeferredWrites(this.keyspace, this.transaction);
  }

  /** Resolves to a copy of the value, or `undefined` if the key does not exist. */
  get<T extends Value = Value>(key: Key): Promise<T | undefined> {
    return this.transaction.query(this.keyspace, key, "get") as Promise<T | undefined>;
  }

  /** Resolves to the values in the order of `keys`, with `undefined` for missing keys. */
  getMany<T extends Value = Value>(keys: readonly Key[]): Promise<(T | undefined)[]> {
    if (!Array.isArray(keys))
      return Promise.reject(invalidOption("The list of keys", keys, "an array"));
    const values = Promise.all(Array.from(keys, (key) => this.get<T>(key)));
    // A conflict may end the callback before it awaits this.
    values.catch(() => undefined);
    return values;
  }

  /** Writes a key, replacing its value and its TTL. */
  set(key: Key, value: Value, options?: StoreTtlOptions): Promise<true> {
    return this.send(key, () => withOptions({ type: "set", value }, options));
  }

  /** Writes a key only if it does not exist. Resolves to whether the key was created. */
  setIfAbsent(key: Key, value: Value, options?: StoreTtlOptions): Promise<boolean> {
    return this.send(key, () => withOptions({ type: "setIfAbsent", value }, options));
  }

  /** Writes a key only if its value is deeply equal to `expected`, and resolves to whether it was. */
  compareAndSet(
    key: Key,
    expected: Value | undefined,
    value: Value | undefined,
    options?: StoreTtlOptions,
  ): Promise<boolean> {
    const count = arguments.length;
    return this.send(key, () => {
      // A forgotten argument must not delete the key.
      if (count < 3)
        throw invalidOption("The number of arguments", count, "3 or 4: key, expected, value");
      return withOptions({ type: "compareAndSet", expected, value }, options);
    });
  }

  /** Adds to a number, and resolves to the new value. A missing key counts as 0. */
  increment(key: Key, amount?: number, options?: StoreTtlOptions): Promise<number>;
  /** Adds to a bigint, and resolves to the new value. A missing key counts as `0n`. */
  increment(key: Key, amount: bigint, options?: StoreTtlOptions): Promise<bigint>;
  increment(key: Key, amount: number | bigint = 1, options?: StoreTtlOptions): Promise<unknown> {
    return this.send(key, () => withOptions({ type: "increment", amount }, options));
  }

  /** Deletes one key, and resolves to whether it existed. */
  delete(key: Key): Promise<boolean> {
    return this.send(key, () => ({ type: "delete" }));
  }

  /** Resolves to the remaining milliseconds, `Infinity` without a TTL, or `undefined` if missing. */
  ttl(key: Key): Promise<number | undefined> {
    return this.transaction.query(this.keyspace, key, "ttl") as Promise<number | undefined>;
  }

  /** Replaces a key's TTL, or clears it for `Infinity`. Resolves to whether the key exists. */
  expire(key: Key, ttl: number): Promise<boolean> {
    return this.send(key, () => ({ type: "expire", ttl }));
  }

  /**
   * Adds a job to a queue if the transaction commits, and resolves to the job's id. The queue must be
   * open on the store's node or client. The options are those of `Queue.add`.
   */
  enqueue<Data>(queue: Queue<Data>, data: NoInfer<Data>, options?: JobOptions): Promise<string>;
  enqueue(...args: unknown[]): Promise<unknown> {
    return rejectOnThrow(() => this.transaction.command(...enqueueCommand(args)));
  }

  /** Returns the transaction's own promise, whose rejection it marks as handled after a conflict. */
  private send<T>(key: Key, build: () => StoreCommand): Promise<T> {
    return rejectOnThrow(() => {
      const command = build();
      checkCommand(key, command);
      return this.transaction.command(this.keyspace, key, command) as Promise<T>;
    });
  }
}

guardArguments(
  StoreTransaction,
  "tx",
  {
    get: "key",
    getMany: "keys",
    set: "key, value, options",
    setIfAbsent: "key, value, options",
    compareAndSet: "key, expected, value, options",
    increment: "key, amount, options",
    delete: { takes: "key", remedy: "Call it once for each key, without options." },
    ttl: "key",
    expire: "key, ttl",
    enqueue: { takes: "queue, data, options", remedy: "Jobs have no name: put it in the data." },
  },
  { remedy: "Pass options such as an id to transaction()." },
);

/**
 * Writes without a result, from `StoreTransaction.defer`. They run at the commit, on the keys' values
 * at that moment, so the callback does not see them. An invalid argument throws at once.
 */
export class StoreDeferredWrites<Value = unknown> {
  private readonly keyspace: StoreKeyspace;
  private readonly transaction: Transaction;

  /** @internal Created by `StoreTransaction.defer`. */
  constructor(keyspace: StoreKeyspace, transaction: Transaction) {
    this.keyspace = keyspace;
    this.transaction = transaction;
  }

  /** Writes a key, replacing its value and its TTL. */
  set(key: Key, value: Value, options?: StoreTtlOptions): void {
    this.add(key, withOptions({ type: "set", value }, options));
  }

  /** Adds to a number or bigint. A total outside `min` and `max` fails with `COMMAND_FAILED`. */
  increment(key: Key, amount: number | bigint = 1, options?: StoreIncrementOptions): void {
    this.add(key, withOptions({ type: "increment", amount }, options, ["ttl", "min", "max"]));
  }

  /** Deletes one key. */
  delete(key: Key): void {
    this.add(key, { type: "delete" });
  }

  private add(key: Key, command: StoreCommand): void {
    checkCommand(key, command);
    this.transaction.defer(this.keyspace, key, command);
  }
}

guardArguments(
  StoreDeferredWrites,
  "tx.defer",
  {
    set: "key, value, options",
    increment: "key, amount, options",
    delete: { takes: "key", remedy: "Call it once for each key, without options." },
  },
  { remedy: "Pass options such as an id to transaction().", fails: throws },
);
