/** A node's transaction counters. */
import type { ErrorCode } from "../../base/errors.ts";
import { COMMAND_BUCKETS, Histogram } from "../../base/metrics/histogram.ts";
import type { RetryReason } from "../../shard/protocol/transaction-messages.ts";

/** Why an attempt was repeated. `unavailable`: a shard had no leader or did not answer. */
export type AttemptFailure = RetryReason | "unavailable" | "restoring";

/** Counts the transactions that this node coordinates, and the intents that it recovers. */
export class TransactionMetrics {
  commits = 0;
  recoveries = 0;
  /** From the call to its outcome, including retries. */
  readonly durations: Histogram = new Histogram(COMMAND_BUCKETS);
  readonly retries: Record<Exclude<AttemptFailure, "restoring">, number> = {
    outdated: 0,
    locked: 0,
    moved: 0,
    overloaded: 0,
    unavailable: 0,
  };
  readonly failures: Map<ErrorCode, number> = new Map();
  /** The `COMMAND_FAILED` failures that the caller receives as a result, such as `{ ok: false }`. */
  failedChecks = 0;

  /** Conflicts are the attempts that lost to another transaction or command. */
  totals(): Record<"commits" | "conflicts" | "retries" | "recoveries", number> {
    const { commits, recoveries, retries: byReason } = this;
    const retries = Object.values(byReason).reduce((sum, count) => sum + count);
    return { commits, conflicts: byReason.outdated + byReason.locked, retries, recoveries };
  }

  /** The failures that the application saw as errors, by code. */
  errors(): Record<string, number> {
    const { COMMAND_FAILED: all = 0, ...others } = Object.fromEntries(this.failures);
    const thrown = all - this.failedChecks;
    return thrown > 0 ? { ...others, COMMAND_FAILED: thrown } : others;
  }

  failed(code: ErrorCode): void {
    this.failures.set(code, (this.failures.get(code) ?? 0) + 1);
  }
}
