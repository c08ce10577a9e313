/**
 * Has keys go whose life has ended, and alarms do what they do. The engine finds them, a bounded number at a
 * time, and the log has all replicas follow; only then come the next ones. Nobody reads a key after its end, so
 * that may take a moment, or wait for a hook that is far behind. Each round waits behind the callers, so it takes more than these
 * have added during the one before.
 *
 * When the next one is due is asked of the engine where this node begins to lead, and noted with each
 * value that is committed.
 */
import { RaftKVError } from "../errors.ts";
import {
  ENDED_AHEAD_TIMES,
  ENDED_BYTES_MAX,
  ENDED_KEYS_MAX,
  ENDINGS_LOOK_MS_MAX,
  ENDINGS_LOOK_MS_MIN,
} from "../limits.ts";
import type { NativeEngine, Portion } from "../native/engine-types.ts";

const HEAD_BYTES = 16;
const USUAL: Portion = [0, 0];

/** The node, or its replica, is being closed, and the host has yet to hear of it. */
function isOver(error: unknown): boolean {
  return error instanceof RaftKVError && ["CLOSED", "NOT_FOUND"].includes(error.code);
}

/** What it acts through. */
export interface EndingsContext {
  readonly engine: Pick<NativeEngine, "endedKeys" | "timeOfDay">;
  readonly group: number;
  /** The shard's time, in milliseconds since 1970. */
  now(): number;
  /** The bytes that this node has put into the log so far. */
  logged(): number;
  /** Is the leader hook to hear of it? */
  isTold(): boolean;
  /** Has the hook so much to do that more would have commands refused? */
  isHookBehind(): boolean;
  /** Has an entry written of these sections; calls back once it was applied. */
  write(sections: Uint8Array, taken: () => void): void;
  /** Has happen what is due of these keys; calls back once that was applied, or some time later. */
  ring(keys: Uint8Array, taken: () => void): void;
  failed(error: unknown): void;
}

/** See the head of this file. */
export class Endings {
  private readonly context: EndingsContext;
  /** When the next life ends, in milliseconds since 1970, as far as is known. */
  private next = Number.POSITIVE_INFINITY;
  /** How far the shard's time was ahead of this node's clock at the last look, in milliseconds. */
  private ahead = 0;
  private timer: NodeJS.Timeout | undefined;
  /** When it fires, by `performance.now()`. */
  private timerAt = 0;
  private isLooking = false;
  /** Are there alarms? They may not come late. */
  private areAlarms = false;
  private isStarted = false;
  /** How many lives and alarms were committed since the last look, and what was logged before that. */
  private added = 0;
  private loggedBefore = 0;
  /** Counts how often all was forgotten. */
  private epoch = 0;

  constructor(context: EndingsContext) {
    this.context = context;
  }

  /** A life that ends then is committed, or an alarm; 0: anything may be due. */
  expect(due: number, isAlarm = false): void {
    this.added++;
    const isFirstAlarm = isAlarm && !this.areAlarms;
    this.areAlarms ||= isAlarm;
    if (!this.isStarted || (due >= this.next && !isFirstAlarm)) return;
    this.next = Math.min(due, this.next);
    if (!this.isLooking && (this.areAlarms || this.timer === undefined)) this.wait();
  }

  /** This node leads: whatever has ended is to go. */
  start(): void {
    this.isStarted = true;
    this.expect(0);
  }

  /** What was written may have come to nothing. */
  startAgain(): void {
    const { isStarted } = this;
    this.stop();
    if (isStarted) this.start();
  }

  /** This node does not lead any more. */
  stop(): void {
    clearTimeout(this.timer);
    this.timer = undefined;
    this.next = Number.POSITIVE_INFINITY;
    this.isStarted = false;
    this.isLooking = false;
    this.epoch++;
  }

  /** Clocks may jump, so that a life can end sooner than it seems. */
  private wait(least: number = ENDINGS_LOOK_MS_MIN): void {
    const left = this.next - this.context.engine.timeOfDay() - this.ahead;
    const time = Math.min(Math.max(left, least), ENDINGS_LOOK_MS_MAX);
    const at = performance.now() + time;
    if (this.timer !== undefined && this.timerAt <= at) return;
    clearTimeout(this.timer);
    this.timerAt = at;
    this.timer = setTimeout(() => {
      this.timer = undefined;
      void this.look();
    }, time).unref();
  }

  private get aheadOfCallers(): Portion {
    const bytes = this.context.logged() - this.loggedBefore;
    return [
      Math.min(ENDED_AHEAD_TIMES * this.added, ENDED_KEYS_MAX),
      Math.min(ENDED_AHEAD_TIMES * bytes, ENDED_BYTES_MAX),
    ];
  }

  private async look(portion: Portion = USUAL): Promise<void> {
    const { epoch, context } = this;
    const { engine, group } = context;
    try {
      const now = context.now();
      this.ahead = Math.max(0, now - engine.timeOfDay());
      if (now < this.next || context.isHookBehind()) {
        this.wait();
        return;
      }
      this.isLooking = true;
      this.next = Number.POSITIVE_INFINITY;
      [this.added, this.loggedBefore] = [0, context.logged()];
      const found = await engine.endedKeys(group, now, context.isTold(), portion);
      if (epoch !== this.epoch) return;
      const end = HEAD_BYTES + found.readUInt32LE(12);
      const [hasEnded, isRinging] = [found.readUInt32LE(0) > 0, found.length > end];
      if (hasEnded || isRinging) {
        let left = Number(hasEnded) + Number(isRinging);
        const taken = () => {
          if (epoch !== this.epoch || --left > 0) return;
          // There may be more.
          this.next = 0;
          void this.look(this.aheadOfCallers);
        };
        this.areAlarms ||= isRinging;
        if (hasEnded) context.write(found.subarray(HEAD_BYTES, end), taken);
        if (isRinging) context.ring(found.subarray(end), taken);
        return;
      }
      this.isLooking = false;
      const next = found.readDoubleLE(4) || Number.POSITIVE_INFINITY;
      this.next = Math.min(this.next, next);
      // The engine knows the next end only by some seconds.
      const isCoarse = this.next <= now && !this.areAlarms;
      const least = isCoarse ? ENDINGS_LOOK_MS_MAX : ENDINGS_LOOK_MS_MIN;
      if (this.next < Number.POSITIVE_INFINITY) this.wait(least);
    } catch (error) {
      if (epoch !== this.epoch || isOver(error)) return;
      context.failed(error);
      this.isLooking = false;
      this.next = 0;
      this.wait(ENDINGS_LOOK_MS_MAX);
    }
  }
}
