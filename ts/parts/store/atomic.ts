/** The store's one-shot transactions. */

import { invalidOption } from "../../base/validation.ts";
import { guardArguments } from "../../calls/argument-guards.ts";
import { FailedCheck } from "../../calls/transactions/run.ts";
import type {
  AtomicOperation,
  Key,
  NoResults,
  TransactionOptions,
  WithResult,
} from "../../node/core-api.ts";
import type { JobOptions } from "../queue/job.ts";
import type { Queue } from "../queue/queue.ts";
import type { StoreLifecycle } from "./lifecycle.ts";
import { checkCommand, isFailedCheck, type StoreCommand, type StoreKeyspace } from "./module.ts";
import { enqueueCommands, type StoreTtlOptions, withOptions } from "./steps.ts";

/** The outcome of an atomic operation: one result per step, or a failed check and no change. */
export type StoreCommitResult<Results extends unknown[] = unknown[]> =
  | { readonly ok: true; readonly results: Results; readonly step?: undefined }
  | {
      readonly ok: false;
      /**
       * The index of a step that failed, from 0. If several would fail, it is any of them. It is not
       * enumerable, so the result equals `{ ok: false }`.
       */
      readonly step?: number | undefined;
    };

/** Options of an increment in a {@link StoreAtomicOperation}. */
export interface StoreIncrementOptions extends StoreTtlOptions {
  /** The lowest allowed result. A lower one counts as a failed check. */
  readonly min?: number | bigint | undefined;
  /** The highest allowed result. A higher one counts as a failed check. */
  readonly max?: number | bigint | undefined;
}

/**
 * Steps on a store's keys that take effect together or not at all. Create one with `Store.atomic`.
 *
 * Each method appends a step and returns this same object. The steps on a key run in order, so each
 * sees the earlier ones. An invalid argument makes `commit` reject.
 */
export class StoreAtomicOperation<Value = unknown, Results extends unknown[] = NoResults> {
  private readonly keyspace: StoreKeyspace;
  private readonly lifecycle: StoreLifecycle;
  private readonly operation: AtomicOperation<unknown[]>;

  /** @internal Created by `Store.atomic`. */
  constructor(
    keyspace: StoreKeyspace,
    lifecycle: StoreLifecycle,
    operation: AtomicOperation<unknown[]>,
  ) {
    this.keyspace = keyspace;
    this.lifecycle = lifecycle;
    this.operation = operation;
  }

  /**
   * Requires that a key has a value. The step's result is `true`.
   *
   * @param key - The key to check.
   * @param expected - A deeply equal value, or `undefined` to require that the key does not exist.
   */
  check(
    key: Key,
    expected: Value | undefined,
  ): StoreAtomicOperation<Value, WithResult<Results, true>> {
    const count = arguments.length;
    return this.append(key, () => {
      // A forgotten argument must not turn into a check for absence.
      if (count !== 2)
        throw invalidOption("The number of arguments", count, "2: key, expected value");
      return { type: "check", expected };
    });
  }

  /**
   * Reads a key. The step's result is the value, or `undefined` if the key does not exist.
   *
   * @param key - The key to read.
   */
  get<T extends Value = Value>(
    key: Key,
  ): StoreAtomicOperation<Value, WithResult<Results, T | undefined>> {
    this.operation.query(this.keyspace, key, "get");
    return this as never;
  }

  /**
   * Writes a key, replacing its value and its TTL. The step's result is `true`.
   *
   * @param key - The key to write.
   * @param value - Any storable value except `undefined`.
   * @param options - The TTL. Default: none.
   */
  set(
    key: Key,
    value: Value,
    options?: StoreTtlOptions,
  ): StoreAtomicOperation<Value, WithResult<Results, true>> {
    return this.append(key, () => withOptions({ type: "set", value }, options));
  }

  /**
   * Adds to a number. A missing key counts as 0. The step's result is the new value.
   *
   * @param key - The key to update.
   * @param amount - A finite number, which may be negative. Default: 1.
   * @param options - Bounds for the new value, and a TTL that applies if the step creates the key.
   */
  increment(
    key: Key,
    amount?: number,
    options?: StoreIncrementOptions,
  ): StoreAtomicOperation<Value, WithResult<Results, number>>;
  /**
   * Adds to a bigint. A missing key counts as `0n`. The step's result is the new value.
   *
   * @param key - The key to update.
   * @param amount - The amount, which may be negative.
   * @param options - Bounds for the new value, and a TTL that applies if the step creates the key.
   */
  increment(
    key: Key,
    amount: bigint,
    options?: StoreIncrementOptions,
  ): StoreAtomicOperation<Value, WithResult<Results, bigint>>;
  increment(key: Key, amount: number | bigint = 1, options?: StoreIncrementOptions): unknown {
    const known = ["ttl", "min", "max"];
    return this.append(key, () => withOptions({ type: "increment", amount }, options, known));
  }

  /**
   * Deletes a key. The step's result is whether the key existed.
   *
   * @param key - The key to delete.
   */
  delete(key: Key): StoreAtomicOperation<Value, WithResult<Results, boolean>> {
    return this.append(key, () => ({ type: "delete" }));
  }

  /**
   * Replaces a key's TTL. The step's result is whether the key exists.
   *
   * @param key - The key to update.
   * @param ttl - Milliseconds from now, or `Infinity` to clear the TTL.
   */
  expire(key: Key, ttl: number): StoreAtomicOperation<Value, WithResult<Results, boolean>> {
    return this.append(key, () => ({ type: "expire", ttl }));
  }

  /**
   * Adds a job to a queue each time the operation commits. The step's result is the job's id.
   *
   * @param queue - A queue that was opened on the store's node or client, with `kv: store.kv`.
   * @param data - The job's data. It is copied now.
   * @param options - As for `Queue.add`. A job with a duplicate id is dropped, and the step succeeds.
   */
  enqueue<Data>(
    queue: Queue<Data>,
    data: NoInfer<Data>,
    options?: JobOptions,
  ): StoreAtomicOperation<Value, WithResult<Results, string>>;
  enqueue(...args: unknown[]): unknown {
    this.operation.commandPerCommit(() => enqueueCommands(args));
    return this;
  }

  /**
   * Applies all steps, or none if a check fails.
   *
   * @param options - Idempotency key, timeout and abort signal.
   * @returns `{ ok: true, results }` with the steps' results in order, or `{ ok: false }` with
   *   the failed `step`.
   * @throws `INVALID_KEY`, `INVALID_OPTION` or `DATA_CLONE` if a step has an invalid argument.
   * @throws `CLOSED` after the store's `close`, and the errors of `AtomicOperation.commit`.
   */
  async commit(options?: TransactionOptions): Promise<StoreCommitResult<Results>> {
    const outcome = await this.lifecycle.run(() =>
      this.operation.commitWithChecks(options, isFailedCheck),
    );
    if (!(outcome instanceof FailedCheck)) return { ok: true, results: outcome as Results };
    return Object.defineProperty({ ok: false } as const, "step", { value: outcome.step });
  }

  /** @internal Makes `commit` fail with this error. */
  invalidate(error: unknown): this {
    this.operation.invalidate(error);
    return this;
  }

  private append(key: Key, build: () => StoreCommand): never {
    try {
      const command = build();
      checkCommand(key, command);
      this.operation.command(this.keyspace, key, command);
    } catch (error) {
      this.operation.invalidate(error);
    }
    return this as never;
  }
}

guardArguments(
  StoreAtomicOperation,
  "atomic()",
  {
    check: "key, expected",
    get: "key",
    set: "key, value, options",
    increment: "key, amount, options",
    delete: { takes: "key", remedy: "Call it once for each key, without options." },
    expire: "key, ttl",
    enqueue: { takes: "queue, data, options", remedy: "Jobs have no name: put it in the data." },
  },
  { remedy: "Pass options such as an id to commit().", fails: (error, it) => it.invalidate(error) },
);
guardArguments(StoreAtomicOperation, "atomic()", { commit: "options" });
