/** A pending lock acquisition. */
import { RaftKVError } from "../../node/core-api.ts";
import type { Lock } from "./lock.ts";

/** Options of `Locks.acquire` and `Locks.run`. */
export interface AcquireOptions {
  /** The timeout in milliseconds. Default: wait as long as others hold the lock. */
  readonly wait?: number | undefined;
  /** Cancels the wait. */
  readonly signal?: AbortSignal | undefined;
}

interface Pause {
  poll(): void;
  request(): void;
}

/** How often a call repeats its request while the queue does not advance. */
const REPEATS_MAX = 3;
/** A release in the same process wakes the next waiter, which polls only in case the lock is lost. */
const OWN_HOLDER_MS = 50;

/**
 * Waiters by signal. They share one listener, because Node.js warns about many listeners and each
 * one makes adding the next slower.
 */
const bySignal = new WeakMap<AbortSignal, Set<Waiter>>();

/** One `acquire` call, pending until it gets the lock, times out or is aborted. */
export class Waiter {
  /** The call's id in the lock's wait queue. */
  readonly id: string;
  private readonly key: string;
  private readonly signal: AbortSignal | undefined;
  private readonly resolve: (lock: Lock) => void;
  private readonly reject: (error: unknown) => void;
  private readonly timer: NodeJS.Timeout | undefined;
  private hasEnded = false;
  private isWoken = false;
  private isFirst = false;
  private followsHolder = false;
  /** Its best position in the queue so far, and its repeated requests from there. */
  private position = Number.POSITIVE_INFINITY;
  private repeats = 0;
  private paused: Pause | undefined;

  constructor(
    [id, key]: readonly [id: string, key: string],
    { wait, signal }: AcquireOptions,
    resolve: (lock: Lock) => void,
    reject: (error: unknown) => void,
  ) {
    this.id = id;
    this.key = key;
    this.signal = signal;
    this.resolve = resolve;
    this.reject = reject;
    if (wait !== undefined) this.timer = setTimeout(() => this.timeOut(wait), wait);
    if (signal?.aborted) this.abort();
    else if (signal !== undefined) waitersOf(signal).add(this);
  }

  /** Whether the caller's promise has settled. */
  get isSettled(): boolean {
    return this.hasEnded;
  }

  /** Resolves the call, which must still be pending. */
  succeed(lock: Lock): void {
    this.end();
    this.resolve(lock);
  }

  /** Rejects the call unless it has settled. */
  fail(error: unknown): void {
    if (this.hasEnded) return;
    this.end();
    this.reject(error);
    this.wake();
  }

  /** Rejects the call because its signal was aborted. */
  abort(): void {
    const message = `The wait for the lock ${JSON.stringify(this.key)} was aborted.`;
    const details = { outcome: "not applied", cause: this.signal?.reason } as const;
    this.fail(new RaftKVError("ABORTED", message, details));
  }

  /** Rejects the call because the node is closing. */
  close(): void {
    const message = `The lock ${JSON.stringify(this.key)} was not acquired because the node is closing.`;
    this.fail(new RaftKVError("CLOSED", message, { outcome: "not applied" }));
  }

  /** Ends the current pause synchronously, or skips the next one. */
  wake(): void {
    if (this.paused === undefined) this.isWoken = true;
    else this.paused.request();
  }

  /**
   * Whether a refused call should ask again at once. Its request then shares an entry with the
   * release, whereas a poll would add a notification, a query and a commit to each handover.
   */
  repeatsAt(position: number | undefined): boolean {
    if (!this.isFirst || position === undefined) return false;
    if (position < this.position) [this.position, this.repeats] = [position, 0];
    return this.repeats++ < REPEATS_MAX;
  }

  /** Makes this the first waiter of its process. With `followsHolder`, that process has the lock. */
  promote(followsHolder = false): void {
    this.isFirst = true;
    this.followsHolder = followsHolder;
    this.paused?.poll();
  }

  /** Calls `request` when woken or when `poll` resolves. Only a process's first waiter polls. */
  pause<Answer>(
    poll: (signal: AbortSignal) => Promise<void>,
    request: () => Promise<Answer>,
  ): Promise<Answer> {
    return new Promise((resolve) => {
      let polling: AbortController | undefined;
      let delay: NodeJS.Timeout | undefined;
      const endWith = (outcome: () => Promise<Answer>) => {
        if (this.paused !== paused) return;
        this.paused = undefined;
        this.isWoken = this.followsHolder = false;
        clearTimeout(delay);
        polling?.abort("woken");
        resolve(outcome());
      };
      const startPolling = () => {
        polling = new AbortController();
        poll(polling.signal).then(paused.request, (error) => endWith(() => Promise.reject(error)));
      };
      const paused: Pause = {
        request: () => endWith(request),
        poll: () => {
          if (this.followsHolder) delay = setTimeout(startPolling, OWN_HOLDER_MS);
          else startPolling();
        },
      };
      this.paused = paused;
      if (this.isWoken) paused.request();
      else if (this.isFirst) paused.poll();
    });
  }

  private end(): void {
    this.hasEnded = true;
    clearTimeout(this.timer);
    if (this.signal !== undefined) bySignal.get(this.signal)?.delete(this);
  }

  private timeOut(wait: number): void {
    const message = `The lock ${JSON.stringify(this.key)} was not acquired within ${wait} ms. Retry, or increase the wait option.`;
    this.fail(new RaftKVError("TIMEOUT", message, { outcome: "not applied" }));
  }
}

function waitersOf(signal: AbortSignal): Set<Waiter> {
  const known = bySignal.get(signal);
  if (known !== undefined) return known;
  const waiters = new Set<Waiter>();
  bySignal.set(signal, waiters);
  const abort = () => {
    for (const waiter of waiters) waiter.abort();
  };
  signal.addEventListener("abort", abort, { once: true });
  return waiters;
}
