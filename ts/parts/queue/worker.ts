/** The worker that runs a queue's jobs in this process. */

import { AsyncResource } from "node:async_hooks";
import { randomUUID } from "node:crypto";
import { EventEmitter } from "node:events";
import { CLEANUP, guardArguments } from "../../calls/argument-guards.ts";
import { type DelayCloseOptions, RaftKVError } from "../../node/core-api.ts";
import { isTerminal } from "../part-calls.ts";
import { retryDelay } from "./backoff.ts";
import type { Cancellations } from "./cancellations.ts";
import type { Delivery } from "./ended-jobs.ts";
import {
  describeFailure,
  describeStack,
  JobCancelledError,
  JobTimeoutError,
  UnrecoverableError,
} from "./errors.ts";
import type { QueueCommand, WorkResult } from "./module.ts";
import { PREFETCH_TIMEOUT_MS, RECALL_TIMEOUT_MS } from "./recaller.ts";
import { bytesOf, toRecord } from "./record.ts";
import type { Completion, LeasedJob } from "./transitions.ts";
import { type FailureLog, type QueueWorkerEvents, WorkerEvents } from "./worker-events.ts";
import { type Job, type JobLease, type JobPorts, JobRun, WorkerLeases } from "./worker-leases.ts";
import { type OutcomeBatch, PendingOutcomes } from "./worker-outcomes.ts";

/**
 * Processes a job, synchronously or not. Throwing or rejecting fails the attempt. The return value
 * is the job's result, which is stored if the job has `keepResult`.
 */
export type JobHandler<Data> = (job: Job<Data>) => unknown;

/** The dependencies of a worker. */
export interface WorkerPorts {
  /** The lease duration in milliseconds. */
  readonly lease: number;
  readonly log: FailureLog;
  readonly cancellations: Cancellations;
  command<Answer>(command: QueueCommand): Promise<Answer>;
  /** Sends the adds that this process has batched. */
  flushAdds(): void;
  /** Resolves once there may be work, in a limited queue for the worker named `waiter`. */
  untilWork(signal: AbortSignal, waiter: string | undefined): Promise<void>;
  /** Starts the maintenance that a result assigns to this process, if any. */
  maintain(result: WorkResult): Promise<void> | undefined;
  delayClose(options: DelayCloseOptions): () => void;
  /** Called when the worker stops taking jobs. */
  closed(worker: { wake(): void }): void;
}

/** A worker prefetches as many jobs as it can run in this time. */
const PREFETCH_MS = 10;
const PREFETCH_MAX = 1_000;
/** The maximum number of commands in flight. More would make the batches smaller. */
const IN_FLIGHT_MAX = 2;
/** What a failure makes the head write besides the job and the stack: its error and progress. */
const FAILURE_BYTES = 4_096;
const RETRY_MS = 250;
/** The pause before polling. Without it, all workers of a busy queue would race for each job. */
const BUSY_MS = 5;

/**
 * Runs a queue's jobs in this process. Created by `Queue.work`.
 *
 * One command reports a batch of outcomes and requests more jobs. Short jobs are prefetched so that
 * the round trip does not limit throughput, and are returned if they do not start soon, or if the
 * queue recalls them (`recall.ts`).
 *
 * A listener that throws or rejects causes an `error` event. Failures and errors without a listener
 * are logged, and never thrown.
 */
export class QueueWorker<Data = unknown>
  extends EventEmitter<QueueWorkerEvents<Data>>
  implements AsyncDisposable
{
  private readonly ports: WorkerPorts;
  private readonly handler: JobHandler<Data>;
  private readonly concurrency: number;
  private readonly leases: WorkerLeases;
  /** Leased jobs that have not started. */
  private prefetched: (readonly [job: LeasedJob, held: JobLease])[] = [];
  private readonly outcomes = new PendingOutcomes<Data>();
  private readonly runs = new Set<JobRun<Data>>();
  private readonly events: WorkerEvents<Data>;
  /** Identifies the worker among those that wait for a limit. */
  private readonly name = randomUUID().slice(-12);
  private isLimited = false;
  /** Whether a closing worker has yet to give up its place among them. */
  private mustLeave = false;
  /** The token up to which the queue has recalled leases, and whether the answer is still due. */
  private recalled = 0;
  private mustAnswer = false;
  /** The time from requesting jobs to starting them, which recalls wait for. It follows the link. */
  private startsWithin = RECALL_TIMEOUT_MS;
  /** The time that the last sampled lease needed for that, and when it arrived. */
  private lastStart = { needed: 0, at: 0 };
  /** The number of jobs requested by commands in flight. */
  private requested = 0;
  private inFlight = 0;
  /** The moving average of job durations. */
  private jobDurationMs = Number.POSITIVE_INFINITY;
  /** False once the queue has reported that no job is available. */
  private expectsJobs = true;
  private wakes = 0;
  private isScheduled = false;
  /** When the first job of this event-loop turn started. */
  private startingSince: number | undefined;
  /** Cancels the wait for jobs. */
  private cancelIdle: (() => void) | undefined;
  private prefetchTimer: NodeJS.Timeout | undefined;
  /** When the current run of command failures began. */
  private failingSince: number | undefined;
  private isStopped = false;
  private closing: Promise<void> | undefined;
  private onClosed: (() => void) | undefined;
  /** Stops delaying the node's `close()`. */
  private readonly done: (() => void) | undefined;
  private isNodeClosing = false;
  private readonly stopListening: () => void;
  private readonly jobPorts: JobPorts = {
    report: (job, held, value) => this.reportProgress(job, held, value),
  };

  /** @internal Created by `Queue.work`. */
  constructor(ports: WorkerPorts, handler: JobHandler<Data>, concurrency: number) {
    super();
    this.ports = ports;
    this.events = new WorkerEvents(this as EventEmitter, ports.log);
    this.stopListening = ports.cancellations.listen(({ deliveries, recalled }) => {
      this.cancel(deliveries);
      this.heed(recalled);
    });
    // Otherwise the handler would inherit the async context of the request that last added a job.
    this.handler = AsyncResource.bind(handler);
    this.concurrency = concurrency;
    this.leases = new WorkerLeases(ports.lease, (tokens) => this.renew(tokens));
    const finish = () => {
      this.isNodeClosing = true;
      void this.close();
    };
    try {
      this.done = ports.delayClose({ finish, stop: () => this.leases.lose() });
      this.schedule();
    } catch {
      this.end();
    }
  }

  /**
   * Stops taking jobs. Repeated calls are harmless.
   *
   * @returns A promise that resolves when the running jobs have finished, timed out or been
   *   cancelled.
   */
  close(): Promise<void> {
    this.closing ??= new Promise((resolve) => {
      this.onClosed = resolve;
      this.ports.closed(this);
      this.mustLeave = this.isLimited;
      this.stopIdling();
      this.returnPrefetched();
      this.schedule();
      this.finishClosing();
    });
    return this.closing;
  }

  /** Closes the worker: for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  /** @internal Requests jobs now, so that the command shares a batch with a preceding add. */
  wake(): void {
    this.stopIdling();
    this.wakes++;
    this.expectsJobs = true;
    this.flush();
  }

  /** The number of additional jobs that the worker can take. */
  private get capacity(): number {
    if (this.closing !== undefined || this.mustAnswer) return 0;
    // A prefetched job would count against a limit without running.
    const ahead = Math.min(
      this.isLimited ? 0 : PREFETCH_MAX,
      Math.floor((this.concurrency * PREFETCH_MS) / this.jobDurationMs),
    );
    const has = this.runs.size + this.prefetched.length + this.requested;
    return Math.max(0, this.concurrency + ahead - has);
  }

  /** Schedules a flush for the end of this event-loop turn. */
  private schedule(): void {
    if (this.isScheduled || this.isStopped) return;
    this.isScheduled = true;
    setImmediate(() => {
      this.isScheduled = false;
      this.startingSince = undefined;
      // Sent after the adds, the same command can lease their jobs, which saves two Raft rounds.
      this.ports.flushAdds();
      this.flush();
      this.startJobs();
    });
  }

  private flush(): void {
    const { capacity: want, outcomes: ends } = this;
    const shouldSend = !ends.isEmpty || this.mustLeave || (want > 0 && this.expectsJobs);
    if (shouldSend && this.inFlight < IN_FLIGHT_MAX && !this.isStopped) void this.send(want);
  }

  private async send(want: number): Promise<void> {
    const { wakes, name: worker, startsWithin } = this;
    const { lease } = this.ports;
    const [ends, isClosing] = [this.outcomes.take(), this.closing !== undefined];
    this.mustLeave = false;
    this.requested += want;
    this.inFlight++;
    // The result makes polling redundant, and a concurrent query would make the leader keep a
    // second copy of the queue.
    this.stopIdling();
    const requestedAt = performance.now();
    let result: WorkResult | undefined;
    try {
      const report = {
        done: ends.done,
        failed: ends.failed,
        back: ends.back,
        started: ends.started,
      };
      const request = {
        want,
        lease,
        worker,
        isClosing,
        renumbers: true as const,
        ...(startsWithin > RECALL_TIMEOUT_MS && { startsWithin }),
      };
      result = await this.ports.command<WorkResult>({ type: "work", ends: report, ...request });
      this.failingSince = undefined;
    } catch (error) {
      this.fail(error, ends);
    }
    this.inFlight--;
    this.requested -= want;
    if (result !== undefined) {
      this.isLimited = result.isLimited;
      if (result.jobs.length > 0) this.take(result, requestedAt, startsWithin);
      this.ports.cancellations.seen(result.cancelled ?? 0);
      // A bare `pause` command, as from the CLI's `command`, recalls nothing.
      if (result.isPaused) this.returnPrefetched();
      if (ends.events.length > 0) this.events.emit(ends.events, result.ignored);
      const maintenance = this.ports.maintain(result);
      if (maintenance !== undefined) void this.wakeAfter(maintenance);
      if (want > 0 && result.jobs.length < want && result.wait > 0 && wakes === this.wakes) {
        this.expectsJobs = false;
      }
      this.schedule();
    }
    this.heed(result?.recalled);
    if (!this.expectsJobs && this.inFlight === 0) this.idle(BUSY_MS);
    this.finishClosing();
  }

  private take({ token, jobs }: WorkResult, requestedAt: number, startsWithin: number): void {
    const held = this.leases.add(token, jobs.length, requestedAt);
    for (const job of jobs) this.prefetched.push([job, held]);
    // After a very late reply, the lease is about to expire.
    if (this.closing !== undefined || performance.now() > held.until) this.returnPrefetched();
    const needed = held.since - requestedAt + PREFETCH_TIMEOUT_MS;
    // One stall delays all requests in flight. Only a slow link also delays the next.
    if (requestedAt >= this.lastStart.at) {
      const allowed = Math.ceil(2 * Math.min(needed, this.lastStart.needed));
      this.startsWithin = Math.max(RECALL_TIMEOUT_MS, Math.min(this.ports.lease, allowed));
      this.lastStart = { needed, at: held.since };
    }
    // A recall may have given up on a reply that is this late.
    if (needed > startsWithin) this.mustAnswer = true;
    this.startJobs();
    if (token <= this.recalled) this.mustAnswer = true;
    this.armPrefetchTimer();
  }

  /** Answers a recall: returns the prefetched jobs, and confirms that the others have started. */
  private heed(recalled = 0): void {
    if (recalled > this.recalled) {
      this.recalled = recalled;
      this.mustAnswer ||= this.leases.unconfirmed().some(({ token }) => token <= recalled);
    }
    // Jobs requested by commands in flight would overtake the returned ones.
    if (!this.mustAnswer || (this.requested > 0 && this.prefetched.length > 0)) return;
    this.mustAnswer = false;
    this.returnPrefetched();
    for (const held of this.leases.unconfirmed()) {
      held.isConfirmed = true;
      this.outcomes.batchFor().started.push(held.token);
    }
    this.schedule();
  }

  private async wakeAfter(maintenance: Promise<void>): Promise<void> {
    try {
      await maintenance;
      this.wake();
    } catch (error) {
      // The queue reassigns the maintenance after a second.
      this.afterError(error);
    }
  }

  private startJobs(): void {
    while (!this.mustAnswer && this.runs.size < this.concurrency) {
      const [, first] = this.prefetched[0] ?? [];
      if (first === undefined) return;
      const now = performance.now();
      // If a handler blocked the event loop, the timers that check this have not fired yet.
      if (now > first.until) this.returnPrefetched();
      if (this.expirePrefetched(now)) return;
      this.startingSince ??= now;
      this.schedule();
      // Yield, or handlers that compute would keep the event loop from renewing their leases.
      if (now - this.startingSince > PREFETCH_MS) return;
      const next = this.prefetched.shift();
      if (next === undefined) return;
      if (next[1].isLost) continue;
      void this.runJob(...next);
    }
  }

  private async runJob(taken: LeasedJob, held: JobLease): Promise<void> {
    const run = new JobRun<Data>(taken, held, this.jobPorts);
    const { handler } = this;
    const { timeout } = run.settings;
    this.runs.add(run);
    if (timeout !== undefined)
      run.timer = setTimeout(() => this.timeOut(run, timeout), timeout).unref();
    try {
      const result = await handler(run.job);
      if (run.isOver) return;
      this.recordReturn(run, result);
    } catch (thrown) {
      if (run.isOver) return;
      if (run.wasStopped) this.recordStall(run);
      else this.recordFailure(run, thrown);
    }
    this.finish(run);
  }

  private timeOut(run: JobRun<Data>, timeout: number): void {
    const error = new JobTimeoutError(timeout);
    // The stack of a timer says nothing about the handler.
    error.stack = describeFailure(error);
    this.recordFailure(run, error);
    this.finish(run, error);
  }

  /** Gives up those jobs that are this worker's. The queue has made them dead already. */
  private cancel(deliveries: readonly Delivery[]): void {
    if (deliveries.length === 0) return;
    const cancelled = new Set(deliveries.map((delivery) => delivery.join()));
    const isCancelled = ([job]: LeasedJob, held: JobLease) => cancelled.has(`${job},${held.token}`);
    for (const [job, held] of this.prefetched) if (isCancelled(job, held)) held.end();
    this.prefetched = this.prefetched.filter(([job, held]) => !isCancelled(job, held));
    for (const run of [...this.runs].filter(({ taken, held }) => isCancelled(taken, held))) {
      const error = new JobCancelledError();
      error.stack = describeFailure(error);
      this.finish(run, error);
      const event = this.events.failed(run.taken[0], run.job, error, false);
      if (event !== undefined) this.events.emit([event]);
    }
  }

  /** Frees a job's slot. With a `reason`, its handler is still running. */
  private finish(run: JobRun<Data>, reason?: Error): void {
    run.end(reason);
    this.runs.delete(run);
    const took = performance.now() - run.begunAt;
    this.jobDurationMs =
      this.jobDurationMs === Number.POSITIVE_INFINITY
        ? took
        : this.jobDurationMs + (took - this.jobDurationMs) / 16;
    this.startJobs();
    this.schedule();
    this.finishClosing();
  }

  /** Records the outcome of a handler that has returned. @throws if its result cannot be stored */
  private recordReturn(run: JobRun<Data>, result: unknown): void {
    const { job, settings, postponedBy } = run;
    const [number] = run.taken;
    if (postponedBy !== undefined) {
      this.outcomes.batchFor().back.push([number, job.token, false, postponedBy]);
    } else if (run.wasStopped) {
      this.recordStall(run);
    } else {
      const kept = keptResult(settings.keepResult, result);
      const event = this.events.completed(number, job, result);
      const { done } = this.outcomes.batchFor(kept === undefined ? 0 : bytesOf(kept[1]), event);
      if (kept !== undefined) done.push([number, job.token, settings.id, kept]);
      else
        done.push(
          settings.id === undefined ? [number, job.token] : [number, job.token, settings.id],
        );
    }
  }

  /** A handler that its lease has aborted has neither succeeded nor failed. */
  private recordStall({ taken: [number], held }: JobRun<Data>): void {
    this.outcomes.batchFor().back.push([number, held.token, !this.isNodeClosing]);
  }

  private recordFailure({ taken, held, job, settings }: JobRun<Data>, thrown: unknown): void {
    const [number, failures, record] = taken;
    if (this.isNodeClosing) {
      // A failure during shutdown is often not the job's fault.
      this.outcomes.batchFor().back.push([number, held.token, false]);
      return;
    }
    const [delay, stack] = [retryDelay(thrown, failures + 1, settings), describeStack(thrown)];
    const event = this.events.failed(number, job, thrown, delay !== null);
    const { failed } = this.outcomes.batchFor(
      bytesOf(record) + FAILURE_BYTES + stack.length,
      event,
    );
    failed.push([number, held.token, describeFailure(thrown), delay, stack]);
  }

  private async reportProgress(job: number, held: JobLease, value: unknown): Promise<void> {
    const progress = toRecord("progress", value);
    const requestedAt = performance.now();
    const {
      ports: { lease },
      name: worker,
    } = this;
    const command = { type: "progress", job, token: held.token, progress, lease, worker } as const;
    // Progress is advisory, so a failure to store it must not fail the job.
    const isRenewed = await this.ports.command<boolean | undefined>(command).catch(() => false);
    if (isRenewed) this.leases.renewed(held, requestedAt);
  }

  private armPrefetchTimer(): void {
    if (this.prefetched.length === 0 || this.prefetchTimer !== undefined) return;
    this.prefetchTimer = setTimeout(() => {
      this.prefetchTimer = undefined;
      this.expirePrefetched(performance.now());
      this.armPrefetchTimer();
    }, PREFETCH_TIMEOUT_MS / 2).unref();
  }

  /** Whether the prefetched jobs have waited too long. They are then left to other workers. */
  private expirePrefetched(now: number): boolean {
    const [, oldest] = this.prefetched[0] ?? [];
    if (oldest === undefined || now - oldest.since <= PREFETCH_TIMEOUT_MS) return false;
    this.jobDurationMs = Math.max(this.jobDurationMs, PREFETCH_TIMEOUT_MS);
    // Jobs requested by commands in flight would overtake the returned ones.
    if (this.requested === 0) this.returnPrefetched();
    return true;
  }

  /** Returns all prefetched jobs to the queue. */
  private returnPrefetched(): void {
    for (const [[number], held] of this.prefetched) {
      this.outcomes.batchFor().back.push([number, held.token]);
      held.end();
    }
    if (this.prefetched.length === 0) return;
    this.schedule();
    // The returned jobs are available again.
    this.expectsJobs = true;
    this.wakes++;
    this.prefetched = [];
  }

  private async renew(tokens: readonly number[]): Promise<readonly number[] | undefined> {
    const { command, lease, cancellations } = this.ports;
    cancellations.check();
    try {
      return await command<readonly number[]>({ type: "renew", tokens, lease, worker: this.name });
    } catch (error) {
      // The next renewal may still succeed in time.
      this.afterError(error);
      return undefined;
    }
  }

  /** Starts waiting for jobs after `pause` milliseconds. */
  private idle(pause: number): void {
    if (this.cancelIdle !== undefined || this.closing !== undefined || this.isStopped) return;
    const timer = setTimeout(() => void this.awaitWork(), pause).unref();
    this.cancelIdle = () => clearTimeout(timer);
  }

  private async awaitWork(): Promise<void> {
    const waiting = new AbortController();
    this.cancelIdle = () => waiting.abort("over");
    try {
      await this.ports.untilWork(waiting.signal, this.isLimited ? this.name : undefined);
      this.wake();
    } catch (error) {
      if (waiting.signal.aborted) return;
      this.stopIdling();
      this.idle(this.afterError(error));
    }
  }

  private stopIdling(): void {
    this.cancelIdle?.();
    this.cancelIdle = undefined;
  }

  /** Handles a failed `work` command, which may or may not have been applied. */
  private fail(error: unknown, ends: OutcomeBatch<Data>): void {
    this.failingSince ??= performance.now();
    const mayBeApplied = !(error instanceof RaftKVError && error.outcome === "not applied");
    // Reports are idempotent. They become pointless once the lease has expired.
    if (performance.now() - this.failingSince < this.ports.lease)
      this.outcomes.repeat(ends, mayBeApplied);
    if (this.afterError(error) > 0) setTimeout(() => this.schedule(), RETRY_MS).unref();
  }

  /** Returns the retry delay in milliseconds, or stops the worker and returns -1. */
  private afterError(error: unknown): number {
    const code = error instanceof RaftKVError ? error.code : "";
    // Closing the node is the normal end of a worker.
    const isExpected =
      this.isStopped || this.isNodeClosing || code === "CLOSED" || code === "NOT_ACTIVE";
    if (!isExpected) this.events.error(error);
    if (!isTerminal(error)) return RETRY_MS;
    this.end();
    return -1;
  }

  /** Stops without reporting. Other workers get the jobs when their leases expire. */
  private end(): void {
    this.isStopped = true;
    this.stopIdling();
    this.prefetched = [];
    this.leases.lose();
    this.finishClosing();
  }

  private finishClosing(): void {
    const isIdle = this.inFlight === 0 && this.outcomes.isEmpty && !this.mustLeave;
    if (this.runs.size > 0 || !(isIdle || this.isStopped)) return;
    if (!this.isStopped && this.onClosed === undefined) return;
    this.leases.close();
    this.stopListening();
    this.done?.();
    this.onClosed?.();
  }
}

guardArguments(QueueWorker, "worker", {
  close: CLEANUP,
});

/** Encodes a result that is to be kept. Another attempt would not make a bad one storable. */
function keptResult(duration: number | undefined, result: unknown): Completion[3] {
  try {
    return duration === undefined ? undefined : [duration, toRecord("result", result)];
  } catch (error) {
    throw new UnrecoverableError(`The result cannot be stored. ${(error as Error).message}`);
  }
}
