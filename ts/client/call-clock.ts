/**
 * The time that calls have had. It stands still while the event loop is held up, by the program's
 * own work or a long collection: answers that came meanwhile wait to be taken, and a limit that
 * runs out in that time would end calls that were answered long ago.
 */

/** How much later than its interval a tick is to count as held up, in milliseconds. */
const HELD_UP_MS = 100;

/** See the head of this file. */
export class CallClock {
  /** Does it hold the process alive while it ticks? */
  holdsProcess = false;
  private readonly interval: number;
  private readonly ticked: (now: number) => void;
  private timer: NodeJS.Timeout | undefined;
  private heldUp = 0;
  private last = 0;

  /** Calls `ticked` every `interval` milliseconds, with the time that counts then. */
  constructor(interval: number, ticked: (now: number) => void) {
    this.interval = interval;
    this.ticked = ticked;
  }

  /** Milliseconds. */
  now(): number {
    const now = performance.now();
    return now - this.heldUp - this.heldUpSinceTick(now);
  }

  /** Begins to tick, unless it does; the time before is not looked at. */
  start(): void {
    if (this.timer !== undefined) return;
    this.last = performance.now();
    this.timer = setInterval(() => this.tick(), this.interval);
    if (!this.holdsProcess) this.timer.unref();
  }

  /** Ticks no more until it is started again. */
  stop(): void {
    clearInterval(this.timer);
    this.timer = undefined;
  }

  private heldUpSinceTick(now: number): number {
    const late = now - this.last - this.interval;
    return late > HELD_UP_MS && this.timer !== undefined ? late : 0;
  }

  private tick(): void {
    const now = performance.now();
    this.heldUp += this.heldUpSinceTick(now);
    this.last = now;
    this.ticked(now - this.heldUp);
  }
}
