/** Data structures that keep each sender's commands on a key in call order. */

import type { Call } from "./calls.ts";
import type { Sender } from "./senders.ts";

/**
 * The rejected commands on one key whose retries are outstanding. Later commands from the same
 * sender are rejected too, so that they are retried in order.
 */
export class AwaitedRetries {
  private readonly bySender = new Map<Sender, RequestHeap<null>>();

  get isEmpty(): boolean {
    return this.bySender.size === 0;
  }

  /** Records a rejected command. */
  add({ sender, request }: Call): void {
    if (!this.bySender.has(sender)) this.dropForgotten();
    const others = this.bySender.getOrInsertComputed(sender, () => new RequestHeap());
    others.add(request, null);
  }

  /** Keeps senders that vanished without retrying from accumulating on a hot key. */
  private dropForgotten(): void {
    for (const sender of this.bySender.keys()) if (sender.isForgotten) this.bySender.delete(sender);
  }

  /** Whether an earlier retry is outstanding. If so, records this command as rejected too. */
  isBehind(call: Call): boolean {
    const { sender, request } = call;
    const others = this.bySender.get(sender);
    if (others === undefined) return false;
    // Acknowledged requests will not be retried.
    while (others.lowest < sender.acknowledged) others.delete(others.lowest);
    if (others.lowest < request) {
      this.add(call);
      return true;
    }
    others.delete(request);
    if (others.isEmpty) this.bySender.delete(sender);
    return false;
  }
}

/** Detects duplicate and out-of-order commands without scanning a batch of thousands. */
export class BatchIndex {
  /** The idempotency keys first used in this batch. */
  private readonly ids = new Set<number>();
  /** The highest request of each sender. */
  private readonly highest = new Map<Sender, number>();

  constructor(batch: readonly Call[]) {
    for (const call of batch) this.add(call);
  }

  /** Records an executed command. */
  add({ id, sender, request }: Call): void {
    if (id?.isNew === true) this.ids.add(id.request);
    this.highest.set(sender, Math.max(request, this.highest.get(sender) ?? 0));
  }

  /** Whether the command repeats one in the batch, or was called before one. */
  isLate({ id, sender, request }: Call): boolean {
    return (id !== null && this.ids.has(id.request)) || (this.highest.get(sender) ?? 0) > request;
  }
}

/**
 * A priority queue keyed by request number, with insertion and removal in any order. A burst can
 * queue 100,000 requests on one key, which would make a sorted array quadratic.
 */
export class RequestHeap<T> {
  private readonly items = new Map<number, T>();
  /** A binary min-heap. Below the top it may contain deleted or duplicate numbers. */
  private heap: number[] = [];

  get isEmpty(): boolean {
    return this.items.size === 0;
  }

  /** The lowest number, or infinity if empty. */
  get lowest(): number {
    return this.at(0);
  }

  /** The item with the lowest number. */
  get first(): T | undefined {
    return this.items.get(this.lowest);
  }

  /** Adds an item unless its number is present. */
  add(number: number, item: T): void {
    if (this.items.has(number)) return;
    this.items.set(number, item);
    let place = this.heap.length;
    for (; place > 0 && this.at((place - 1) >> 1) > number; place = (place - 1) >> 1) {
      this.heap[place] = this.at((place - 1) >> 1);
    }
    this.heap[place] = number;
  }

  delete(number: number): void {
    const { items, heap } = this;
    if (!items.delete(number)) return;
    while (heap.length > 0 && !items.has(this.lowest)) this.dropTop();
    if (heap.length > 2 * items.size) this.heap = [...items.keys()].sort((a, b) => a - b);
  }

  private dropTop(): void {
    const last = this.heap.pop() as number;
    for (let place = 0; place < this.heap.length;) {
      const left = 2 * place + 1;
      const lower = this.at(left + 1) < this.at(left) ? left + 1 : left;
      this.heap[place] = Math.min(last, this.at(lower));
      if (last <= this.at(lower)) return;
      place = lower;
    }
  }

  private at(place: number): number {
    return this.heap[place] ?? Number.POSITIVE_INFINITY;
  }
}
