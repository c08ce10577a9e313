/** Per-group waits with a timeout. */
import { ENDED, withinDeadline } from "../../base/flow/deadline.ts";

/** Promises, keyed by group id, that wait for a condition such as "has a leader". */
export class Waiters<T> {
  private readonly waiting = new Map<number, Set<PromiseWithResolvers<T>>>();
  private ended: Error | undefined;

  /** The groups that have waiters. */
  get groups(): readonly number[] {
    return [...this.waiting.keys()];
  }

  /** Waits for `resolve(group)`. Rejects with `timeoutError()` after `timeoutMs`. */
  async wait(group: number, timeoutMs: number, timeoutError: () => unknown): Promise<T> {
    if (this.ended !== undefined) throw this.ended;
    const waiters = this.waiting.getOrInsertComputed(group, () => new Set());
    const waiter = Promise.withResolvers<T>();
    waiters.add(waiter);
    const outcome = await withinDeadline(waiter.promise, timeoutMs);
    if (outcome !== ENDED) return outcome;
    waiters.delete(waiter);
    if (waiters.size === 0 && this.waiting.get(group) === waiters) this.waiting.delete(group);
    throw timeoutError();
  }

  /** Resolves a group's waiters. */
  resolve(group: number, value: T): void {
    for (const { resolve } of this.take(group)) resolve(value);
  }

  /** Rejects a group's waiters. */
  reject(group: number, error: unknown): void {
    for (const { reject } of this.take(group)) reject(error);
  }

  /** Rejects all current and future waiters. */
  rejectAll(error: Error): void {
    this.ended = error;
    for (const group of this.groups) this.reject(group, error);
  }

  private take(group: number): Iterable<PromiseWithResolvers<T>> {
    const waiters = this.waiting.get(group) ?? new Set();
    this.waiting.delete(group);
    return waiters;
  }
}
