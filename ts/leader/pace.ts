/**
 * Says when an entry is written though the event loop's turn is not over: the log then writes while further
 * commands run. Each entry costs the log a wait for the disk, and those behind it wait for two. So that pays only where
 * the commands take a good part of the time that the log takes, and that has little else to do.
 */
import {
  ENTRY_LINES_MAX,
  ENTRY_LINES_MIN,
  PACE_SHARE_MIN,
  PACE_WINDOW_MS,
  TIMED_FROM_LINES,
  TURN_LINES_MIN,
} from "../limits.ts";

/** See the head of this file. */
export class Pace {
  /** How many keys' lines are on their way through the log. */
  private onTheirWay = 0;
  /** How many were written in this turn, and in the one before. */
  private turn = 0;
  private lastTurn = 0;
  /** Since when this turn is timed; below 0: it is not. */
  private begun = -1;
  /** The milliseconds that turns took since a moment. */
  private spent = 0;
  private since = 0;
  /** Did they take a good part of the time before that? */
  private isWorking = false;

  /** Are these as many as go into an entry, while the node has so many entries on their way? */
  isFull(lines: number, entries: number): boolean {
    if (lines === TIMED_FROM_LINES && this.begun < 0) this.begun = performance.now();
    if (lines < ENTRY_LINES_MIN || lines < Math.min(this.onTheirWay, ENTRY_LINES_MAX)) return false;
    const turn = Math.max(this.lastTurn, this.turn + lines);
    return turn >= ENTRY_LINES_MAX || (this.isWorking && turn >= TURN_LINES_MIN * (entries + 1));
  }

  /** An entry of so many is on its way. */
  wrote(lines: number): void {
    this.onTheirWay += lines;
    this.turn += lines;
  }

  /** One has arrived. */
  arrived(lines: number): void {
    this.onTheirWay -= lines;
  }

  /** The event loop's turn is over. */
  turnEnds(): void {
    if (this.begun >= 0) this.time();
    if (this.turn === 0) return;
    this.lastTurn = this.turn;
    this.turn = 0;
  }

  private time(): void {
    const now = performance.now();
    this.spent += now - this.begun;
    this.begun = -1;
    if (now - this.since < PACE_WINDOW_MS) return;
    this.isWorking = this.spent >= PACE_SHARE_MIN * (now - this.since);
    this.spent = 0;
    this.since = now;
  }

  /** Nothing is on its way any more. */
  clear(): void {
    this.onTheirWay = 0;
  }
}
