/** Distributed locks: acquisition, queueing and release. */

import { isTransient } from "../../base/errors.ts";
import {
  checkArguments,
  checkLease,
  checkOptions,
  checkString,
  invalidOption,
} from "../../base/validation.ts";
import { guardArguments } from "../../calls/argument-guards.ts";
import { type Keyspace, RaftKVError } from "../../node/core-api.ts";
import { nextTurn, openPart, type PartOptions } from "../part.ts";
import { UniqueIds } from "../unique-ids.ts";
import { Lock } from "./lock.ts";
import { type AcquireCommand, type LockCommand, type LockResult, lockModule } from "./module.ts";
import { type AcquireOptions, Waiter } from "./waiter.ts";

export type { AcquireOptions, Lock };

/** Options of {@link openLocks}. */
export interface LocksOptions extends PartOptions {
  /**
   * The lease duration in milliseconds. A crashed process blocks its locks for up to this long.
   * Default: 10,000.
   *
   * Below twice the latency of a command, `acquire` keeps retrying, and `tryAcquire` fails with
   * `TIMEOUT` after five attempts. Without a quorum, `acquire` and `release` retry for one lease.
   */
  readonly lease?: number;
}

type LockKeyspace = Keyspace<string, LockCommand, LockResult, { readonly process: string }, number>;

const LEASE_MS_DEFAULT = 10_000;
const LEASE_MS_MIN = 500;
/** The longest delay that a timer supports. */
const WAIT_MS_MAX = 2 ** 31 - 1;
/** The delay before retrying a failed command. */
const RETRY_MS = 100;
/** `tryAcquire` fails after this many replies that took more than half the lease. */
const LATE_REPLIES_MAX = 5;
/** More than the millisecond that each token stands for. */
const CLOCK_CATCH_UP_MS = 2;

/** Captured at load time, so that fake timers in a test cannot stall an acquisition. */
const { setTimeout } = globalThis;

/** Fair distributed locks with leases and fencing tokens. Created by {@link openLocks}. */
export class Locks {
  private readonly keyspace: LockKeyspace;
  private readonly lease: number;
  private readonly ids = new UniqueIds();
  /** Identifies this instance in wait queues. */
  private readonly process = this.ids.prefix;
  /** This process's waiting calls, by key. Only the first one polls. */
  private readonly queues = new Map<string, Waiter[]>();

  /** @internal Created by `openLocks`. */
  constructor(keyspace: LockKeyspace, lease: number) {
    this.keyspace = keyspace;
    this.lease = lease;
  }

  /**
   * Acquires a lock. Callers get it in the order of their requests.
   *
   * @param key - The name of the lock.
   * @param options - A timeout and an abort signal.
   * @returns The lock, which the caller must release.
   * @throws `TIMEOUT` after `wait` milliseconds; `ABORTED` if the signal is aborted.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.command`.
   */
  async acquire(key: string, options: AcquireOptions = {}): Promise<Lock> {
    checkString("key of a lock", key);
    checkAcquireOptions(options);
    if (options.signal?.aborted) await nextTurn();
    return new Promise((resolve, reject) => {
      const waiter = new Waiter([this.ids.next(), key], options, resolve, reject);
      if (!waiter.isSettled) void this.runWaiter(key, waiter);
    });
  }

  /**
   * Acquires a lock without waiting for other holders.
   *
   * @param key - The name of the lock.
   * @returns The lock, or `null` if it is held or has waiters.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.command`.
   */
  async tryAcquire(key: string): Promise<Lock | null> {
    checkString("key of a lock", key);
    const id = this.ids.next();
    let done: (() => void) | undefined;
    try {
      done = this.keyspace.delayClose();
      const answer = await this.request(key, id, "none");
      done();
      return typeof answer === "number" ? null : answer;
    } catch (error) {
      if (done === undefined) await nextTurn();
      else void this.end(key, id).then(done);
      throw error;
    }
  }

  /**
   * Runs a function under a lock, and releases the lock even if the function throws.
   *
   * @param key - The name of the lock.
   * @param work - Called with the acquired lock.
   * @param options - A timeout and an abort signal for the acquisition.
   * @returns The result of `work`.
   * @throws The errors of {@link acquire} and of `work`.
   */
  async run<Result>(
    key: string,
    work: (lock: Lock) => Result | Promise<Result>,
    options?: AcquireOptions,
  ): Promise<Result> {
    if (typeof work !== "function") throw invalidOption("The work", work, "a function");
    const lock = await this.acquire(key, options);
    lock.renewUntilReleased();
    try {
      return await work(lock);
    } finally {
      await lock.release();
    }
  }

  /**
   * Delays the node's `close()` while the call is queued: an abandoned place would stall others.
   */
  private async runWaiter(key: string, waiter: Waiter): Promise<void> {
    try {
      const done = this.keyspace.delayClose({ finish: () => waiter.close() });
      await this.waitInQueue(key, waiter).finally(done);
    } catch (error) {
      await nextTurn();
      waiter.fail(error);
    }
  }

  /** Resolves when the call has the lock or has left the queue. */
  private async waitInQueue(key: string, waiter: Waiter): Promise<void> {
    const queue = this.queues.getOrInsert(key, []);
    if (queue.push(waiter) === 1) waiter.promote();
    let leaving: Promise<void> | undefined;
    try {
      let answer = await this.request(key, waiter.id, "last", waiter);
      while (typeof answer === "number" && !waiter.isSettled) {
        answer = await this.requestInTurn(key, waiter, answer);
      }
      if (typeof answer === "number") leaving = this.end(key, waiter.id);
      else if (waiter.isSettled) leaving = answer.release();
      else waiter.succeed(answer);
    } catch (error) {
      waiter.fail(error);
      leaving = this.end(key, waiter.id);
    }
    const wasFirst = queue[0] === waiter;
    queue.splice(queue.indexOf(waiter), 1);
    if (queue.length === 0) this.queues.delete(key);
    else if (wasFirst) queue[0]?.promote(leaving === undefined);
    await leaving;
  }

  /** Retries when it may be the waiter's turn. Fails after an outage longer than the lease. */
  private async requestInTurn(key: string, waiter: Waiter, wait: number): Promise<Lock | number> {
    const queue = this.queues.get(key) ?? [];
    if (wait <= 0 && queue[0] === waiter) waiter.wake();
    const { keyspace, process } = this;
    let failingSince: number | undefined;
    const isTurn = (answer?: number) => {
      if (answer) failingSince = undefined;
      return !answer;
    };
    const poll = async (signal: AbortSignal) => {
      if (failingSince !== undefined) await retryDelay();
      else if (wait <= 0) return;
      await keyspace.waitFor(key, { process }, isTurn, { signal, interval: Number });
    };
    const request = async () =>
      waiter.isSettled ? 0 : this.request(key, waiter.id, "next", waiter);
    while (!waiter.isSettled) {
      try {
        return await waiter.pause(poll, request);
      } catch (error) {
        failingSince ??= performance.now();
        if (!isTransient(error) || performance.now() - failingSince > this.lease) {
          // Fail all waiters now, or they would time out one after another.
          for (const each of [...queue]) each.fail(error);
          throw error;
        }
      }
    }
    return 0;
  }

  /** Returns the lock, or a polling delay in milliseconds. `late` counts the late replies so far. */
  private async request(
    key: string,
    id: string,
    place: AcquireCommand["place"],
    waiter?: Waiter,
    late = 0,
  ): Promise<Lock | number> {
    const { keyspace, lease, process } = this;
    const askedAt = performance.now();
    const request = { type: "ask", id, process, lease, place } as const;
    const { token, wait, isAhead, position } = await keyspace.command(key, request);
    if (token === null) return waiter?.repeatsAt(position) ? 0 : wait;
    // After a restore only the clock keeps tokens rising, so they must not drift ahead of it.
    if (isAhead) await new Promise((resolve) => setTimeout(resolve, CLOCK_CATCH_UP_MS));
    // After such a late reply the lease is nearly over. Repeating the command renews it.
    if (performance.now() - askedAt > lease / 2) {
      const givesUp = waiter?.isSettled ?? late + 1 === LATE_REPLIES_MAX;
      if (!givesUp) return this.request(key, id, place, waiter, late + 1);
      if (place === "none") throw leaseTooShortError(lease);
      return 0;
    }
    return new Lock({
      key,
      token,
      lease,
      askedAt,
      renew: async () => (await keyspace.command(key, { type: "renew", id, lease })).token !== null,
      end: () => this.end(key, id),
      delayClose: (options) => keyspace.delayClose(options),
    });
  }

  /** Releases the lock or leaves the queue. Retries until the lease would have expired anyway. */
  private async end(key: string, id: string): Promise<void> {
    const until = performance.now() + this.lease;
    do {
      const ending = this.keyspace.command(key, { type: "end", id });
      // The next waiter's command follows this one in the same batch.
      this.queues.get(key)?.[0]?.wake();
      try {
        await ending;
        return;
      } catch (error) {
        if (!isTransient(error)) return;
      }
      await retryDelay();
    } while (performance.now() < until);
  }
}

guardArguments(Locks, "locks", {
  acquire: "key, options",
  tryAcquire: {
    takes: "key",
    remedy: "Set the lease in openLocks(). To wait, call acquire(key, { wait }).",
  },
  run: "key, work, options",
});

/**
 * Opens a set of distributed locks.
 *
 * @param name - The name of the keyspace that stores the data.
 * @param options - The lease duration and the node to use.
 * @returns The locks.
 * @throws `INVALID_OPTION` if an option is invalid, and the errors of `openKeyspace`.
 * @example
 * ```ts
 * const locks = await openLocks("locks");
 * await locks.run("invoice:7", ({ token, signal }) => sendInvoice(7, token, signal));
 * ```
 */
export async function openLocks(name: string, options: LocksOptions = {}): Promise<Locks> {
  checkArguments(arguments, "openLocks(name, options)");
  checkOptions(options, ["kv", "policy", "lease"]);
  const { lease = LEASE_MS_DEFAULT } = options;
  checkLease(lease, LEASE_MS_MIN);
  return new Locks(await openPart(name, lockModule, options, ["lease"]), lease);
}

function leaseTooShortError(lease: number): RaftKVError {
  const message = `replies take more than half the lease of ${lease} ms: increase the lease option of openLocks()`;
  return new RaftKVError("TIMEOUT", message, { outcome: "not applied" });
}

function retryDelay(): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, RETRY_MS));
}

function checkAcquireOptions(options: AcquireOptions): void {
  checkOptions(options, ["wait", "signal"]);
  const { wait, signal } = options;
  if (wait !== undefined && !(Number.isInteger(wait) && wait > 0 && wait <= WAIT_MS_MAX)) {
    const allowed = `a whole number of milliseconds from 1 to ${WAIT_MS_MAX}`;
    throw invalidOption("The option wait", wait, `${allowed}; tryAcquire does not wait`);
  }
  if (signal !== undefined && !(signal instanceof AbortSignal)) {
    throw invalidOption("The option signal", signal, "an AbortSignal");
  }
}
