/** The rows of the job list, which never move under the operator's pointer. Pure. */
import type { ListedJob } from "../types.ts";

/** A job that returns to the list stays disabled for this long, which outlasts a double click. */
export const SETTLE_MS = 1_500;
/** Rows that updates may add up to, before the operator has to refresh the list. */
export const JOB_ROWS_MAX = 200;

/** A listed job. */
export interface JobRow {
  readonly job: ListedJob;
  /** It was acted on, or has left the list. It keeps its place. */
  readonly isSpent: boolean;
}

/** Keeps the rows in their order of appearance. Times are on a monotonic clock. */
export class JobRows {
  private readonly rows = new Map<string, JobRow>();
  /** When each row's action may be followed by another; infinite while it is in flight. */
  private readonly settledAt = new Map<string, number>();

  get all(): JobRow[] {
    return [...this.rows.values()];
  }

  /** The rows that can be acted on. */
  get current(): number {
    return this.all.filter(({ isSpent }) => !isSpent).length;
  }

  /** Whether a row waits for an `update` that tells what became of it. */
  get isSettling(): boolean {
    return this.settledAt.size > 0;
  }

  /** Disables a job's row until `finish`, and a little longer. */
  begin(job: ListedJob): void {
    this.rows.set(job.id, { job, isSpent: true });
    this.settledAt.set(job.id, Number.POSITIVE_INFINITY);
  }

  finish(id: string, now: number): void {
    this.settledAt.set(id, now + SETTLE_MS);
  }

  /** Applies a listing that began at `readAt`. New jobs go to the end. */
  update(jobs: readonly ListedJob[], readAt: number): void {
    for (const [id, at] of this.settledAt) if (at <= readAt) this.settledAt.delete(id);
    for (const [id, { job }] of this.rows) this.rows.set(id, { job, isSpent: true });
    for (const job of jobs) {
      const fits = this.rows.has(job.id) || this.rows.size < JOB_ROWS_MAX;
      if (fits && !this.settledAt.has(job.id)) this.rows.set(job.id, { job, isSpent: false });
    }
  }
}
