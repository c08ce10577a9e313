/** Promises that wait for something to become true of a group, within a time limit. */

interface Waiter<T> {
  readonly resolve: (value: T) => void;
  readonly reject: (error: unknown) => void;
  readonly timer: NodeJS.Timeout;
}

/** See the head of this file. */
export class Waiters<T> {
  private readonly waiting = new Map<number, Set<Waiter<T>>>();
  private ended: Error | undefined;

  /** The groups that are waited for. */
  get groups(): readonly number[] {
    return [...this.waiting.keys()];
  }

  /** Resolves by `resolve(group, ...)`; rejects with `late()` after so many milliseconds. */
  wait(group: number, limit: number, late: () => unknown): Promise<T> {
    if (this.ended !== undefined) return Promise.reject(this.ended);
    return new Promise<T>((resolve, reject) => {
      const waiters = this.waiting.get(group) ?? new Set();
      this.waiting.set(group, waiters);
      const timer = setTimeout(() => {
        waiters.delete(waiter);
        if (waiters.size === 0 && this.waiting.get(group) === waiters) this.waiting.delete(group);
        reject(late());
      }, limit);
      const waiter = { resolve, reject, timer };
      waiters.add(waiter);
    });
  }

  /** It is true of the group now. */
  resolve(group: number, value: T): void {
    for (const { resolve } of this.take(group)) resolve(value);
  }

  /** It will never be true of the group. */
  reject(group: number, error: unknown): void {
    for (const { reject } of this.take(group)) reject(error);
  }

  /** It will never be true of any, also for who waits only later. */
  rejectAll(error: Error): void {
    this.ended = error;
    for (const group of this.groups) this.reject(group, error);
  }

  private take(group: number): Iterable<Waiter<T>> {
    const waiters = this.waiting.get(group) ?? new Set();
    this.waiting.delete(group);
    for (const { timer } of waiters) clearTimeout(timer);
    return waiters;
  }
}
