/**
 * How many pieces a call asks for: as many as would come in twice the time of a single one. These are many where that time is
 * a wait for the other node, and few where it is the line's.
 */
import { BACKUP_BATCH_MS, BACKUP_CALL_MS } from "../limits.ts";

/** What further pieces may add to a call, roughly. */
const FURTHER_MS: number = BACKUP_BATCH_MS / 2;
/** Where a single piece is slow, two are tried once in so many calls. */
const TRY_EVERY = 16;
/** Not where it is slower than this: the call might run out of time, and its range would begin anew. */
const TRIED_MS_MAX: number = BACKUP_CALL_MS / 4;

/** See the head of this file. */
export class PiecePace {
  wanted = 1;
  private singleMs = 0;
  private singles = 0;

  /** A call has brought so many pieces, in so many milliseconds. */
  came(pieces: number, took: number): void {
    if (pieces === 1) {
      this.singleMs = took;
      this.wanted = took <= FURTHER_MS || this.isTryDue(took) ? 2 : 1;
      return;
    }
    // That one may have been large, or held up: then all of a thin line's time would pass for a wait.
    this.singleMs = Math.min(this.singleMs, took);
    const eachMs = (took - this.singleMs) / (pieces - 1);
    const further = Math.round(Math.min(this.singleMs, FURTHER_MS) / eachMs);
    this.wanted = Math.min(1 + further, 2 * pieces);
  }

  private isTryDue(took: number): boolean {
    return took <= TRIED_MS_MAX && this.singles++ % TRY_EVERY === 0;
  }
}
