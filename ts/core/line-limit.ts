/** Lines that may come at any rate: so many in a span of time, and how many were left out between. */
export class LineLimit {
  private readonly linesMax: number;
  private readonly spanMs: number;
  private since = Number.NEGATIVE_INFINITY;
  private lines = 0;
  private leftOut = 0;

  constructor(linesMax: number, spanMs: number) {
    this.linesMax = linesMax;
    this.spanMs = spanMs;
  }

  /** What to say of the others with the next line; `undefined` where that one is left out. */
  next(): { readonly leftOut: number; readonly isLast: boolean } | undefined {
    const now = performance.now();
    if (now - this.since >= this.spanMs) {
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

/** Lines about what fails again and again: each is said once in a span of time. */
export class RepeatedLines {
  private readonly spanMs: number;
  private readonly said = new Set<string>();
  private since = Number.NEGATIVE_INFINITY;

  constructor(spanMs: number) {
    this.spanMs = spanMs;
  }

  /** Is a line to be said now? */
  isDue(line: string): boolean {
    const now = performance.now();
    if (now - this.since >= this.spanMs) {
      this.since = now;
      this.said.clear();
    }
    if (this.said.has(line)) return false;
    this.said.add(line);
    return true;
  }
}
