/** Spreads the commands that become runnable together over several event-loop turns. */
import {
  CALLS_PER_CLOCK_READ,
  Slice,
  scheduler,
  type Task,
  UNBLOCKED_SLICE_MS,
} from "../../../base/flow/scheduler.ts";
import type { CachedKey } from "../../cache/cached-key.ts";
import type { Call } from "../../commands/calls.ts";

/** Unblocked commands come from any node, so they count as one additional sender. */
const UNBLOCKED = "unblocked";

/** Dependencies on the key queues. */
export interface DeferredKeysContext {
  /** Whether the shard has an entry pending or in flight. */
  expectsCommit(): boolean;
  take(call: Call): void;
  /** Resumes keys outside an engine event. */
  resume(resumeKey: () => void): void;
  /** Reports progress while commands are being deferred. */
  madeProgress(): void;
  /** Runs the commands queued on a key. */
  resumeKey(key: CachedKey): void;
}

/**
 * The time budget for commands that resume after waiting for a commit, a value or capacity.
 * Queueing is cheap, so thousands can become runnable at once. The excess runs in later turns;
 * otherwise each commit would be processed later than the one before.
 */
export class DeferredKeys implements Task {
  private readonly context: DeferredKeysContext;
  /** The budgets for all keys that resume together, and for one batch. */
  private readonly slice = new Slice(UNBLOCKED_SLICE_MS);
  private readonly batchSlice = new Slice(UNBLOCKED_SLICE_MS);
  /** The deferred keys, oldest first. */
  waiting: CachedKey[] = [];
  /** Whether a command has waited for time, capacity or another batch since the last commit. */
  isBacklogged = false;

  constructor(context: DeferredKeysContext) {
    this.context = context;
  }

  get isIdle(): boolean {
    return this.waiting.length === 0;
  }

  /** Starts the budget. Commits that were delivered at the same time share it. */
  begin(deliveredAt?: number): void {
    this.slice.restart(deliveredAt);
  }

  /** Whether the budget is spent after `count` keys with one command each. */
  isOverAfter(count: number): boolean {
    return this.slice.isOverAfter(count);
  }

  /** Defers the key if the budget is spent. Returns whether it did. */
  defers(key: CachedKey): boolean {
    if (key.waiting.length === 0 || !this.slice.isOver()) return false;
    this.close(key);
    scheduler.schedule("commands", this, UNBLOCKED);
    return true;
  }

  /** Defers further commands on a key until the next commit, if one is expected. */
  deferUntilCommit(key: CachedKey): void {
    if (key.isReady && this.context.expectsCommit()) this.close(key);
  }

  private close(key: CachedKey): void {
    this.isBacklogged = true;
    if (key.state === "idle") {
      key.state = "deferred";
      this.waiting.push(key);
    } else key.seal();
  }

  /** Runs a key's queued commands. The first few always run, to amortize decoding the value. */
  take(key: CachedKey, calls: readonly Call[]): void {
    if (calls.length === 0) return;
    const slice = this.batchSlice.restart();
    let count = 0;
    for (const call of calls) {
      // Requeue the rest at once, or every batch would dispatch the whole queue again.
      if (!key.isReady && key.awaited === null) break;
      this.context.take(call);
      if (++count % CALLS_PER_CLOCK_READ === 0 && key.state === "open" && slice.isOver())
        this.deferUntilCommit(key);
    }
    if (count === calls.length) return;
    key.waitFrom(calls, count);
    this.isBacklogged = true;
  }

  /** Schedules the deferred keys after a commit. */
  committed(): void {
    const { waiting, context } = this;
    if (this.isBacklogged || waiting.length > 0) context.madeProgress();
    this.isBacklogged = false;
    if (waiting.length > 0) scheduler.schedule("commands", this, UNBLOCKED);
  }

  private run(slice: Slice): void {
    const { waiting, context } = this;
    let gone = 0;
    for (const key of waiting) {
      this.begin();
      context.resumeKey(key);
      gone++;
      if (slice.isOver()) break;
    }
    waiting.splice(0, gone);
  }

  resume(slice: Slice): boolean {
    if (!this.isIdle) this.context.resume(() => this.run(slice));
    return !this.isIdle;
  }

  clear(): void {
    this.waiting = [];
  }
}
