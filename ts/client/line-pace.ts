/** How fast a line of calls gets on. Long turns of the event loop count here: those who wait make them longer. */

/** Over how many milliseconds it is measured. */
const PACE_MS = 250;

/** See the head of this file. */
export class LinePace {
  /** The milliseconds from one to the next, in the last stretches of time. The best counts: a pause says little. */
  private paces = [0, 0, 0, 0];
  private since: number | undefined;
  private gone = 0;

  /** The milliseconds until so many have gone; none during a line's first second. */
  waitBehind(count: number): number {
    return count * Math.min(...this.paces);
  }

  /** One has gone. */
  moved(): void {
    const now = performance.now();
    this.since ??= now;
    if (now - this.since >= PACE_MS) {
      this.paces = [...this.paces.slice(1), (now - this.since) / this.gone];
      [this.since, this.gone] = [now, 0];
    }
    this.gone++;
  }
}
