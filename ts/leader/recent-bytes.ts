/** Counts bytes, and forgets them after one to two spans of time. */

/** See the head of this file. It forgets only as it counts. */
export class RecentBytes {
  private readonly span: number;
  private since = 0;
  private lately = 0;
  private before = 0;

  constructor(span: number) {
    this.span = span;
  }

  /** Of the last span and the one before it. */
  get sum(): number {
    return this.lately + this.before;
  }

  /** Counts so many more. */
  add(bytes: number, now: number): void {
    if (now - this.since >= this.span) {
      this.before = now - this.since < 2 * this.span ? this.lately : 0;
      this.lately = 0;
      this.since = now;
    }
    this.lately += bytes;
  }
}
