/**
 * Messages of reads that may come faster than this node answers them. They wait here and not among the engine's events,
 * which they would hold up. The lanes of all nodes take turns of about the same length, and
 * what has waited for longer than its sender allows does not run.
 */

import { READ_WEIGHT_PER_CALL, READ_WEIGHT_PER_MS, SHARE_MS } from "../limits.ts";
import { Slice } from "../machine/slice.ts";
import { callError } from "./call.ts";

/** Taken now: a test may fake timers. */
const { setImmediate } = globalThis;

/** A turn is as long as a full message takes: else a node with many short ones would get next to nothing. */
const TURN_MS = READ_WEIGHT_PER_CALL / READ_WEIGHT_PER_MS;

/** See the head of this file. */
export class ReadQueue {
  /** By node and lane, in the order of their turns. */
  private readonly waiting = new Map<string, (() => void)[]>();
  /** The milliseconds that the first of them has had in its turn. */
  private had = 0;
  /** Behind a message that took less than a slice the next is answered at once. */
  private wasQuick = true;
  private readonly slice = new Slice();

  /** Answers a node's message, now or in its turn. @throws `OVERLOADED` where that takes more than its `waitMs` */
  take<T>(node: number, message: object, answer: () => T | Promise<T>): Promise<T> {
    const { waiting } = this;
    const { waitMs, weight, lane } = message as Readonly<Record<string, unknown>>;
    const expected = (Number(weight) || 0) / READ_WEIGHT_PER_MS;
    if (waiting.size === 0 && this.wasQuick) return this.timed(answer, expected);
    if (waiting.size === 0) this.leave();
    const until = performance.now() + Number(waitMs ?? Number.POSITIVE_INFINITY);
    const turn = `${node} ${typeof lane === "string" && lane}`;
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
    const took = performance.now() - begun + later;
    this.wasQuick = took < SHARE_MS;
    if (this.waiting.size > 0) this.had += took;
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
    do {
      const [turn, line] = waiting.entries().next().value as [string, (() => void)[]];
      line.shift()?.();
      if (line.length > 0 && this.had < TURN_MS) continue;
      this.had = 0;
      waiting.delete(turn);
      if (line.length > 0) waiting.set(turn, line);
    } while (waiting.size > 0 && !this.slice.isOver());
  }
}
