/**
 * Messages of reads that may come faster than this node answers them. They wait here and not among the engine's events,
 * which they would hold up. The nodes take turns, and what has waited for longer than its sender allows does not run.
 */

import { SHARE_MS } from "../limits.ts";
import { lengthAfter } from "../machine/slice.ts";
import { callError } from "./call.ts";

/** Taken now: a test may fake timers. */
const { setImmediate } = globalThis;

/** See the head of this file. */
export class ReadQueue {
  /** By node, in the order of their turns. */
  private readonly waiting = new Map<number, (() => void)[]>();
  /** Behind a message that took less than a slice the next is answered at once. */
  private wasQuick = true;

  /** Answers a node's message, now or in its turn. @throws `OVERLOADED` where that takes more than `waitMs` */
  take<T>(node: number, waitMs: number, answer: () => Promise<T>): Promise<T> {
    const { waiting } = this;
    if (waiting.size === 0 && this.wasQuick) return this.timed(answer);
    if (waiting.size === 0) this.leave();
    const until = performance.now() + waitMs;
    const line = waiting.get(node) ?? [];
    waiting.set(node, line);
    return new Promise((resolve, reject) => {
      line.push(() => {
        if (performance.now() <= until) resolve(this.timed(answer));
        else reject(callError("OVERLOADED", "not applied", {}));
      });
    });
  }

  private timed<T>(answer: () => Promise<T>): Promise<T> {
    const begun = performance.now();
    const answered = answer();
    this.wasQuick = performance.now() - begun < SHARE_MS;
    return answered;
  }

  private leave(): void {
    const leftAt = performance.now();
    setImmediate(() => this.goOn(lengthAfter(performance.now() - leftAt, SHARE_MS)));
  }

  private goOn(milliseconds: number): void {
    const { waiting } = this;
    const end = performance.now() + milliseconds;
    for (const [node, line] of waiting) {
      waiting.delete(node);
      line.shift()?.();
      if (line.length > 0) waiting.set(node, line);
      if (performance.now() >= end) break;
    }
    if (waiting.size > 0) this.leave();
  }
}
