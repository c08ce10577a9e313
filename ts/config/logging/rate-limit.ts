/** Limits log messages per time window, and counts the suppressed ones. */
export class LogRateLimiter {
  private readonly linesMax: number;
  private readonly windowMs: number;
  private since = Number.NEGATIVE_INFINITY;
  private lines = 0;
  private leftOut = 0;

  constructor(linesMax: number, windowMs: number) {
    this.linesMax = linesMax;
    this.windowMs = windowMs;
  }

  /** Returns `undefined` to suppress a message, otherwise the number suppressed before it. */
  next(): { readonly leftOut: number; readonly isLast: boolean } | undefined {
    const now = performance.now();
    if (now - this.since >= this.windowMs) {
      this.since = now;
      this.lines = 0;
    }
    if (this.lines >= this.linesMax) {
      this.leftOut++;
      return undefined;
    }
    const { leftOut } = this;
    this.leftOut = 0;
    return { leftOut, isLast: ++this.lines === this.linesMax };
  }
}

/** Allows each distinct message once per time window. */
export class LogDeduplicator {
  private readonly windowMs: number;
  private readonly seen = new Set<string>();
  private since = Number.NEGATIVE_INFINITY;

  constructor(windowMs: number) {
    this.windowMs = windowMs;
  }

  /** Whether to log this message now. */
  isDue(message: string): boolean {
    const now = performance.now();
    if (now - this.since >= this.windowMs) {
      this.since = now;
      this.seen.clear();
    }
    if (this.seen.has(message)) return false;
    this.seen.add(message);
    return true;
  }
}
