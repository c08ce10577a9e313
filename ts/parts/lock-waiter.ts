/** One call that waits for a lock, until it has it, its time is over, or its caller's signal is aborted. */
import { RaftKVError } from "../index.ts";
import type { Lock } from "./lock.ts";

/** How long a lock is waited for. */
export interface AcquireOptions {
  /** Milliseconds. Without them it takes as long as others have the lock. */
  readonly wait?: number | undefined;
  /** Ends the wait early. */
  readonly signal?: AbortSignal | undefined;
}

interface Pause {
  look(): void;
  ask(): void;
}

/**
 * Who waits by which signal. It has one listener for all of them: Node.js warns of many, and each makes the
 * next one slower.
 */
const bySignal = new WeakMap<AbortSignal, Set<Waiter>>();

/** See the head of this file. */
export class Waiter {
  /** What the call is known by. */
  readonly id: string;
  private readonly key: string;
  private readonly signal: AbortSignal | undefined;
  private readonly resolve: (lock: Lock) => void;
  private readonly reject: (error: unknown) => void;
  private readonly timer: NodeJS.Timeout | undefined;
  private hasEnded = false;
  private isWoken = false;
  private isFirst = false;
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
    if (wait !== undefined) this.timer = setTimeout(() => this.late(wait), wait);
    if (signal?.aborted) this.abort();
    else if (signal !== undefined) waitersOf(signal).add(this);
  }

  /** Whether the caller has its answer. */
  get isOver(): boolean {
    return this.hasEnded;
  }

  /** Gives the caller the lock, which it still waits for. */
  succeed(lock: Lock): void {
    this.end();
    this.resolve(lock);
  }

  /** Tells the caller why there is no lock, unless it has its answer. */
  fail(error: unknown): void {
    if (this.hasEnded) return;
    this.end();
    this.reject(error);
    this.wake();
  }

  /** Its caller wants it no longer. */
  abort(): void {
    const message = `The signal has ended the wait for the lock ${JSON.stringify(this.key)}.`;
    const details = { outcome: "not applied", cause: this.signal?.reason } as const;
    this.fail(new RaftKVError("ABORTED", message, details));
  }

  /** Its node is about to close. */
  close(): void {
    const message = `The node closes, and waits for the lock ${JSON.stringify(this.key)} no longer.`;
    this.fail(new RaftKVError("CLOSED", message, { outcome: "not applied" }));
  }

  /** Ends the present pause within this call, or else the next one. */
  wake(): void {
    if (this.paused === undefined) this.isWoken = true;
    else this.paused.ask();
  }

  /** It is the first of its process now. */
  moveUp(): void {
    this.isFirst = true;
    this.paused?.look();
  }

  /** Asks once it is woken, or a look has resolved. Only the first of a process looks, until the signal is aborted. */
  pause<Answer>(
    look: (signal: AbortSignal) => Promise<void>,
    ask: () => Promise<Answer>,
  ): Promise<Answer> {
    return new Promise((resolve) => {
      let looking: AbortController | undefined;
      const endWith = (outcome: () => Promise<Answer>) => {
        if (this.paused !== paused) return;
        this.paused = undefined;
        this.isWoken = false;
        looking?.abort("woken");
        resolve(outcome());
      };
      const paused: Pause = {
        ask: () => endWith(ask),
        look: () => {
          looking = new AbortController();
          look(looking.signal).then(paused.ask, (error) => endWith(() => Promise.reject(error)));
        },
      };
      this.paused = paused;
      if (this.isWoken) paused.ask();
      else if (this.isFirst) paused.look();
    });
  }

  private end(): void {
    this.hasEnded = true;
    clearTimeout(this.timer);
    if (this.signal !== undefined) bySignal.get(this.signal)?.delete(this);
  }

  private late(wait: number): void {
    const message = `The lock ${JSON.stringify(this.key)} was not to be had within ${wait} ms.`;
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
