/** How far the host has handled a group's log, and the reads that wait for more. */

import { RaftKVError } from "../../base/errors.ts";

interface Waiter extends PromiseWithResolvers<void> {
  readonly index: number;
  /** The shard that is being read. */
  readonly shard: number;
}

/** The shards of a shared group have one in common. Otherwise a quiet shard's reads would wait for ever. */
export class AppliedIndex {
  value = 0;
  private waiting: Waiter[] = [];

  /** Resolves when the entry of this index has been applied. */
  wait(index: number, shard: number): Promise<void> {
    if (index <= this.value) return Promise.resolve();
    // Concurrent reads share one promise.
    const same = this.waiting.findLast((waiter) => waiter.shard === shard);
    if (same?.index === index) return same.promise;
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    // The reads may have timed out before the rejection.
    promise.catch(() => undefined);
    this.waiting.push({ index, shard, promise, resolve, reject });
    return promise;
  }

  /** Everything up to this index has been applied. */
  advance(index: number): void {
    this.value = index;
    if (this.waiting.length === 0) return;
    for (const { resolve } of this.take((waiter) => waiter.index <= index)) resolve();
  }

  /** Rejects the waiters of a shard whose replica closes. */
  end(shard: number): void {
    for (const { reject } of this.take((waiter) => waiter.shard === shard))
      reject(new RaftKVError("NO_LEADER", "the replica of the group was closed"));
  }

  private take(isDue: (waiter: Waiter) => boolean): Waiter[] {
    const due = this.waiting.filter(isDue);
    if (due.length > 0) this.waiting = this.waiting.filter((waiter) => !isDue(waiter));
    return due;
  }
}
