/** The deadline, abort signal and backoff that all attempts of a transaction share. */

import { RaftKVError } from "../../base/errors.ts";
import { Backoff } from "../../base/flow/backoff.ts";
import { ENDED, pause, within } from "../../base/flow/deadline.ts";
import { type CallTarget, callError, type Outcome, overloadError } from "../call.ts";
import type { AttemptFailure } from "./metrics.ts";

const BACKOFF = new Backoff(2, 100);

/** Bounds a transaction in time, and explains why it ran out. */
export class TimeLimit {
  /** The number of failed attempts. */
  retries = 0;
  private readonly clock: { now(): number };
  private readonly until: number;
  private readonly signal: AbortSignal | undefined;
  private lastFailure: AttemptFailure | undefined;

  constructor(clock: { now(): number }, timeoutMs: number, signal: AbortSignal | undefined) {
    this.clock = clock;
    this.until = clock.now() + timeoutMs;
    this.signal = signal;
  }

  private get leftMs(): number {
    return this.until - this.clock.now();
  }

  /** @throws If the time is over or the signal has aborted. */
  check(outcome: Outcome = "not applied", target: CallTarget = {}): void {
    if (this.signal?.aborted || this.leftMs <= 0) throw this.error(outcome, target);
  }

  /** Waits for a promise. `outcome` describes the transaction if the wait is cut short. */
  async wait<T>(
    promise: Promise<T>,
    outcome: Outcome = "not applied",
    target: CallTarget = {},
  ): Promise<T> {
    const value = await within(promise, Math.max(1, this.leftMs), this.signal, this.clock);
    if (value === ENDED) throw this.error(outcome, target);
    return value;
  }

  /** Records a failed attempt, and waits before the next unless that will queue for its locks. */
  async backOff(failure: AttemptFailure, outcome: Outcome = "not applied"): Promise<void> {
    this.lastFailure = failure;
    const delayMs = BACKOFF.delayMs(this.retries++) * Math.random();
    if (failure !== "locked") await pause(Math.min(delayMs, this.leftMs), this.signal);
    this.check(outcome);
  }

  private error(outcome: Outcome, target: CallTarget): RaftKVError {
    if (this.signal?.aborted) return callError("ABORTED", outcome, target);
    switch (this.lastFailure) {
      case "unavailable":
        return callError("NO_LEADER", outcome, target);
      case "moved":
        return callError("SHARD_TRANSITION_TIMEOUT", outcome, target);
      case "overloaded":
        return overloadError("transaction_bytes", target, outcome);
      default:
        if (outcome === "unknown") return callError("TIMEOUT", outcome, target);
        return this.lastFailure === undefined ? tooSlow(target) : conflict(this.retries);
    }
  }
}

/** The error of a transaction that keeps losing to others. */
export function conflict(attempts: number): RaftKVError {
  const message =
    `the transaction conflicted with other writes in ${attempts} attempts and was not applied. ` +
    "Retry it, raise its timeout, or use atomic(), which queues for contended keys";
  return new RaftKVError("CONFLICT", message, { outcome: "not applied" });
}

function tooSlow(target: CallTarget): RaftKVError {
  const message =
    "the transaction reached its timeout and was not applied. Its callback may be slow, or the cluster overloaded";
  return new RaftKVError("TIMEOUT", message, { outcome: "not applied", ...target });
}
