/** Delays between retries and between polls. */

/** Exponential backoff. It has no state and no jitter, so replicated code may use it. */
export class Backoff {
  private readonly firstMs: number;
  private readonly maxMs: number;

  constructor(firstMs: number, maxMs: number = Number.POSITIVE_INFINITY) {
    this.firstMs = firstMs;
    this.maxMs = maxMs;
  }

  /** The delay before a retry, given the number of earlier retries. */
  delayMs(retries: number): number {
    return Math.min(this.firstMs * 2 ** retries, this.maxMs);
  }
}

const POLL_EXTRA_MS_MAX = 100;

/** A polling interval plus a tenth of the time waited so far, which bounds the added latency. */
export function pollDelayMs(intervalMs: number, since: number): number {
  return intervalMs + Math.min(Math.floor((performance.now() - since) / 10), POLL_EXTRA_MS_MAX);
}
