/** How long the functions of a program run before others have their turn. */
import { BURST_MS_MAX, COMMANDS_PER_LOOK } from "../limits.ts";

/** The milliseconds of work that has waited so long for its turn. Beside a program with long turns it still has a third of the time. */
export function lengthAfter(waited: number, usual: number): number {
  return Math.max(usual, Math.min(waited / 2, BURST_MS_MAX));
}

/** A stretch of the event loop's time in which commands may run. It begins with the first look at it. */
export class Slice {
  private length = 0;
  private begun = -1;

  /** The next one has so many milliseconds; from this moment on, if one is given. */
  renew(length: number, begun = -1): this {
    this.length = length;
    this.begun = begun;
    return this;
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
