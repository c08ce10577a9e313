/**
 * Messages of reads that may come faster than this node answers them. They wait here and not among the engine's events,
 * which they would hold up. The nodes take turns, with further ones for raft-kv's own reads, and
 * what has waited for longer than its sender allows does not run.
 */

import { READ_WEIGHT_PER_MS, SHARE_MS } from "../limits.ts";
import { Slice } from "../machine/slice.ts";
import { callError } from "./call.ts";

/** Taken now: a test may fake timers. */
const { setImmediate } = globalThis;

/** See the head of this file. */
export class ReadQueue {
  /** By node, in the order of their turns. */
  private readonly waiting = new Map<number, (() => void)[]>();
  /** Behind a message that took less than a slice the next is answered at once. */
  private wasQuick = true;
  private readonly slice = new Slice();

  /** Answers a node's message, now or in its turn. @throws `OVERLOADED` where that takes more than its `waitMs` */
  take<T>(node: number, message: object, answer: () => T | Promise<T>): Promise<T> {
    const { waiting } = this;
    const { waitMs, weight, isOwn } = message as Readonly<Record<string, unknown>>;
    const expected = (Number(weight) || 0) / READ_WEIGHT_PER_MS;
    if (waiting.size === 0 && this.wasQuick) return this.timed(answer, expected);
    if (waiting.size === 0) this.leave();
    const until = performance.now() + Number(waitMs ?? Number.POSITIVE_INFINITY);
    const turn = isOwn === true ? -node : node;
    const line = waiting.get(turn) ?? [];
    waiting.set(turn, line);
    return new Promise((resolve, reject) => {
      line.push(() => {
        if (performance.now() <= until) resolve(this.timed(answer, expected));
        else reject(callError("OVERLOADED", "not applied", {}));
      });
    });
  }

  /** Queries that wait for entries or a quorum run later: they count now, with the milliseconds that their sender expects. */
  private async timed<T>(answer: () => T | Promise<T>, expected: number): Promise<T> {
    const begun = performance.now();
    const answered = answer();
    const later = answered instanceof Promise ? expected : 0;
    this.slice.reserve(later);
    this.wasQuick = performance.now() - begun + later < SHARE_MS;
    return answered;
  }

  private leave(): void {
    this.slice.leave();
    setImmediate(() => {
      this.slice.resume(SHARE_MS, () => this.goOn());
      if (this.waiting.size > 0) this.leave();
    });
  }

  private goOn(): void {
    const { waiting } = this;
    for (const [node, line] of waiting) {
      waiting.delete(node);
      line.shift()?.();
      if (line.length > 0) waiting.set(node, line);
      if (this.slice.isOver()) break;
    }
  }
}
