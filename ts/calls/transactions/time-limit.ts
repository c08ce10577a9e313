/** The deadline, abort signal and backoff that all attempts of a transaction share. */

import { RaftKVError } from "../../base/errors.ts";
import { Backoff } from "../../base/flow/backoff.ts";
import { ENDED, pause, within } from "../../base/flow/deadline.ts";
import {
  type CallTarget,
  callError,
  conversionError,
  type Outcome,
  overloadError,
} from "../call.ts";
import { nextRank } from "./call-order.ts";
import type { AttemptFailure } from "./metrics.ts";

const BACKOFF = new Backoff(2, 100);
/** A transaction with less time left may not outlast the wait for a batch and the batch itself. */
const ENDING_MS = 2_500;

/** Bounds a transaction in time, and explains why it ran out. */
export class TimeLimit {
  /** The number of failed attempts. */
  retries = 0;
  /** Whether a leader could not commit an attempt in one log entry. */
  needsTwoPhases = false;
  readonly rank: number = nextRank();
  private readonly since: number;
  private readonly clock: { now(): number };
  private readonly until: number;
  private readonly signal: AbortSignal | undefined;
  private lastFailure: AttemptFailure | undefined;
  private converting: CallTarget | undefined;
  private waitingSince: number;
  /** The limits that this one stands for. */
  private members: readonly TimeLimit[] = [];

  constructor(clock: { now(): number }, timeoutMs: number, signal: AbortSignal | undefined) {
    this.clock = clock;
    this.since = this.waitingSince = clock.now();
    this.until = this.waitingSince + timeoutMs;
    this.signal = signal;
  }

  /** The limit of work for several transactions. It lasts as long as any of theirs. */
  static shared(members: readonly TimeLimit[]): TimeLimit {
    const leftMs = Math.max(...members.map((member) => member.leftMs));
    const limit = new TimeLimit((members[0] as TimeLimit).clock, leftMs, undefined);
    limit.members = members;
    return limit;
  }

  /** How long the latest wait has lasted. */
  get idleMs(): number {
    return this.clock.now() - this.waitingSince;
  }

  /** Whether the time is nearly over. That applies to its last quarter at most. */
  get isEnding(): boolean {
    return this.leftMs < Math.min(ENDING_MS, (this.until - this.since) / 4);
  }

  /** Whether the latest obstacle was a shard that could not be reached. */
  get isStalled(): boolean {
    return this.lastFailure === "unavailable" || this.lastFailure === "moved";
  }

  get leftMs(): number {
    return this.until - this.clock.now();
  }

  /** @throws If the time is over or the signal has aborted. */
  check(outcome: Outcome = "not applied", target: CallTarget = {}): void {
    if (this.signal?.aborted || this.leftMs <= 0) throw this.error(outcome, target);
  }

  /** Waits for a promise. `outcome` describes the transaction if the wait is cut short. */
  async wait<T>(
    promise: Promise<T>,
    outcome: Outcome | (() => Outcome) = "not applied",
    target: CallTarget = {},
  ): Promise<T> {
    this.waitingSince = this.clock.now();
    const leftMs = Math.max(1, this.until - this.waitingSince);
    const value = await within(promise, leftMs, this.signal, this.clock);
    if (value !== ENDED) return value;
    throw this.error(typeof outcome === "function" ? outcome() : outcome, target);
  }

  /** Records an obstacle, which determines the error if the time runs out. */
  note(failure: AttemptFailure): void {
    this.lastFailure = failure;
    for (const member of this.members) member.note(failure);
  }

  /** Records the keyspace, if any, whose conversion the latest attempt has to wait for. */
  awaitConversion(target: CallTarget | undefined): void {
    this.converting = target;
    for (const member of this.members) member.awaitConversion(target);
  }

  /** Records a failed attempt, and waits before the next unless that will queue for its locks. */
  async backOff(failure: AttemptFailure, outcome: Outcome = "not applied"): Promise<void> {
    this.note(failure);
    const delayMs = BACKOFF.delayMs(this.retries++) * Math.random();
    if (failure !== "locked") await pause(Math.min(delayMs, this.leftMs), this.signal);
    this.check(outcome);
  }

  private error(outcome: Outcome, target: CallTarget): RaftKVError {
    if (this.signal?.aborted) return callError("ABORTED", outcome, target);
    if (this.converting !== undefined) return conversionError(this.converting, outcome);
    switch (this.lastFailure) {
      case "unavailable":
        return callError("NO_LEADER", outcome, target);
      case "moved":
        return callError("SHARD_TRANSITION_TIMEOUT", outcome, target);
      case "restoring":
        // A decision is sent only once the restore has let go of the keys.
        return callError(
          outcome === "unknown" ? "TIMEOUT" : "RESTORE_IN_PROGRESS",
          outcome,
          target,
        );
      case "overloaded":
        return overloadError("transaction_bytes", target, outcome);
      default:
        if (outcome === "unknown") return callError("TIMEOUT", outcome, target);
        return this.lastFailure === undefined ? tooSlow(target) : conflict();
    }
  }
}

/** The error of a transaction that keeps losing to others. */
export function conflict(): RaftKVError {
  const message =
    "other writes kept changing or locking the transaction's keys, and it was not applied. " +
    "Retry it, raise its timeout, or run fewer transactions on these keys at once";
  return new RaftKVError("CONFLICT", message, { outcome: "not applied" });
}

function tooSlow(target: CallTarget): RaftKVError {
  const message =
    "the transaction reached its timeout and was not applied. Its callback may be slow, or the cluster overloaded";
  return new RaftKVError("TIMEOUT", message, { outcome: "not applied", ...target });
}
