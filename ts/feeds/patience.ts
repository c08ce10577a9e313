/** How long a shard may take until it can be read. A process that stood still has not waited for it all that time. */

const SETTLE_MS = 10_000;
/** No look takes so many milliseconds, with the pause before it, in a process that runs. */
const LOOK_MS_MAX = 5_000;

/** One wait for a shard. */
export class Patience {
  /** For how many milliseconds it has been missed. */
  spent = 0;
  private lookedAt = performance.now();

  /** Another look was in vain: was it the last? */
  isOver(): boolean {
    const now = performance.now();
    this.spent += Math.min(now - this.lookedAt, LOOK_MS_MAX);
    this.lookedAt = now;
    return this.spent > SETTLE_MS;
  }
}
