/** The outcomes that a worker has yet to report. */
import type { JobOutcomes } from "./module.ts";
import type { Completion, FailedAttempt, Return } from "./transitions.ts";
import type { PendingEvent } from "./worker-events.ts";

/** How much one command may make the head write. The last outcome may exceed it. */
const WRITTEN_BYTES_MAX = 4 * 1024 * 1024;

/** The outcomes of one command. */
export class OutcomeBatch<Data> implements JobOutcomes {
  readonly done: Completion[] = [];
  readonly failed: FailedAttempt[] = [];
  readonly back: Return[] = [];
  readonly started: number[] = [];
  readonly events: PendingEvent<Data>[] = [];
  bytes = 0;
}

/** Collects outcomes in batches that each fit in a command. */
export class PendingOutcomes<Data> {
  private readonly batches: OutcomeBatch<Data>[] = [];

  get isEmpty(): boolean {
    return this.batches.length === 0;
  }

  /** Returns the batch for an outcome that makes the head write `bytes`, and adds its event. */
  batchFor(bytes = 0, event?: PendingEvent<Data>): OutcomeBatch<Data> {
    let batch = this.batches.at(-1);
    if (batch === undefined || batch.bytes > WRITTEN_BYTES_MAX) {
      batch = new OutcomeBatch();
      this.batches.push(batch);
    }
    batch.bytes += bytes;
    if (event !== undefined) batch.events.push(event);
    return batch;
  }

  /** Removes the first batch, which may be empty. */
  take(): OutcomeBatch<Data> {
    return this.batches.shift() ?? new OutcomeBatch();
  }

  /** Returns the batch of a failed command, to report it again. */
  repeat(batch: OutcomeBatch<Data>, mayBeApplied: boolean): void {
    if (mayBeApplied) for (const event of batch.events) event.isRepeated = true;
    if (batch.done.length + batch.failed.length + batch.back.length + batch.started.length > 0)
      this.batches.unshift(batch);
  }
}
