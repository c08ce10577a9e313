/** How long the functions of a program run before others have their turn. */
import { BURST_MS_MAX, COMMANDS_PER_LOOK } from "../limits.ts";

/** The milliseconds of work that has waited so long for its turn. Beside a program with long turns it still has a third of the time. */
export function lengthAfter(waited: number, usual: number): number {
  return Math.max(usual, Math.min(waited / 2, BURST_MS_MAX));
}

/** The milliseconds that work which was left over has had in this process. */
let resumed = 0;

/** The milliseconds of this process's event loop that the engine's events, keys that it has read, and left-over work have taken. They go where groups are led. */
export const serving = { milliseconds: 0 };

/** A stretch of the event loop's time in which commands may run. It begins with the first look at it. */
export class Slice {
  private length = 0;
  private begun = -1;
  /** By a clock that stands during `resume`: else several kinds of work would lengthen each other's slices without end. */
  private leftAt = 0;

  /** The next one has so many milliseconds; from this moment on, if one is given. */
  renew(length: number, begun = -1): this {
    this.length = length;
    this.begun = begun;
    return this;
  }

  /** Work is left for a later turn. */
  leave(): void {
    this.leftAt = performance.now() - resumed;
  }

  /** Gives it a slice, or one of so many parts of that. */
  resume(usual: number, work: () => void, parts = 1): void {
    const now = performance.now();
    const waited = now - resumed - this.leftAt;
    const length = lengthAfter(waited, usual) / parts;
    this.renew(length, now);
    work();
    const taken = performance.now() - now;
    resumed += Math.min(taken, length);
    serving.milliseconds += taken;
  }

  /** So many of its milliseconds will be used later. */
  reserve(milliseconds: number): void {
    this.length -= milliseconds;
  }

  /** Is it over behind so many calls of the program's functions, of which only some look at the clock? */
  isOverBehind(count: number): boolean {
    return count % COMMANDS_PER_LOOK === 1 && this.isOver();
  }

  /** Is further work to wait? */
  isOver(): boolean {
    const now = performance.now();
    if (this.begun < 0) this.begun = now;
    return now - this.begun >= this.length;
  }
}
