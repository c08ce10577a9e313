/**
 * The time limit of a long wait. A process that stood still, at a breakpoint or in its own work, has not waited all that
 * time: what it waits for needs its event loop too. So from one look to the next no more than half of the limit passes.
 */
import { ENDED, within } from "./within.ts";

/** How often a promise is looked at within its limit. */
const LOOKS = 8;

/** One such wait. */
export class Patience {
  /** The milliseconds that count, up to the last look. */
  spent = 0;
  private readonly limit: number;
  private lookedAt = performance.now();

  constructor(milliseconds: number) {
    this.limit = milliseconds;
  }

  /** Another look was in vain: was it the last? */
  isOver(): boolean {
    const now = performance.now();
    this.spent += Math.min(now - this.lookedAt, this.limit / 2);
    this.lookedAt = now;
    return this.spent >= this.limit;
  }

  /** Things get on: all the time is left again. */
  renew(): void {
    this.spent = 0;
    this.lookedAt = performance.now();
  }
}

/** As `within`, with such a limit. */
export async function withinPatience<T>(
  promise: Promise<T>,
  milliseconds: number,
  signal?: AbortSignal,
): Promise<T | typeof ENDED> {
  for (const patience = new Patience(milliseconds); ; ) {
    const time = Math.ceil(Math.min(milliseconds / LOOKS, milliseconds - patience.spent));
    const outcome = await within(promise, time, signal);
    if (outcome !== ENDED || signal?.aborted || patience.isOver()) return outcome;
  }
}
