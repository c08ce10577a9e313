/** Coalesces concurrent cache misses within a process. */
import { copyValue, RaftKVError } from "../../node/core-api.ts";

/** The right to fetch an entry for all waiters. Only the first call of either method counts. */
export interface FetchPermit {
  /** Passes the permit to the longest waiter, because there is still no entry. */
  pass(): void;
  /** Wakes all waiters to look the key up themselves. */
  end(): void;
}

/** A value whose computation began after a waiter's call. It is shared between waiters. */
export interface Computed {
  readonly value: unknown;
}

/** Waiters in FIFO order, each with the sequence number of its call. */
type WaitQueue = Map<(outcome?: FetchPermit | Computed) => void, number>;

const WAITERS_MAX = 100_000;

/** Lets one call per key fetch a missing entry while the others wait without sending requests. */
export class SingleFlight {
  /** Has a queue for each key whose permit is taken. */
  private readonly queues = new Map<string, WaitQueue>();
  private sequence = 0;

  /** Returns the next sequence number. */
  nextSequence(): number {
    return ++this.sequence;
  }

  /** Takes the key's permit, unless another call has it. */
  take(key: string): FetchPermit | undefined {
    if (this.queues.has(key)) return undefined;
    const queue: WaitQueue = new Map();
    this.queues.set(key, queue);
    return this.permitFor(key, queue);
  }

  /**
   * Resolves when the key should be looked up again, possibly with the permit or a shared value.
   * @throws `OVERLOADED` if too many calls are waiting.
   */
  wait(key: string, calledAt: number): Promise<FetchPermit | Computed | undefined> {
    const queue = this.queues.get(key);
    if (queue?.size === WAITERS_MAX) {
      const message = `${WAITERS_MAX} calls are waiting for one cache entry. Check why its computation is slow or failing.`;
      throw new RaftKVError("OVERLOADED", message, {
        budget: "cache_waiters",
        outcome: "not applied",
      });
    }
    return new Promise((resolve) => queue?.set(resolve, calledAt) ?? resolve(undefined));
  }

  /**
   * Shares a value, cached or not, with the calls made before its computation began.
   * @throws `DATA_CLONE`
   */
  share(key: string, begunAt: number, value: unknown): void {
    const queue = this.queues.get(key);
    let computed: Computed | undefined;
    for (const [wake, calledAt] of queue ?? []) {
      if (calledAt > begunAt) continue;
      computed ??= { value: copyValue(value) };
      queue?.delete(wake);
      wake(computed);
    }
  }

  private permitFor(key: string, queue: WaitQueue): FetchPermit {
    let isOver = false;
    const end = () => {
      if (isOver) return;
      isOver = true;
      this.queues.delete(key);
      for (const wake of queue.keys()) wake();
    };
    const pass = () => {
      const [next] = queue.keys();
      if (isOver || next === undefined) return end();
      isOver = true;
      queue.delete(next);
      next(this.permitFor(key, queue));
    };
    return { pass, end };
  }
}
