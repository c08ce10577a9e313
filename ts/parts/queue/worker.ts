/** The worker that runs a queue's jobs in this process. */
import { AsyncResource } from "node:async_hooks";
import { type DelayCloseOptions, RaftKVError } from "../../node/core-api.ts";
import { TERMINAL_CODES } from "./connection.ts";
import {
  bytesOf,
  type CanPack,
  describeFailure,
  retryDelay,
  toRecord,
  UnrecoverableError,
} from "./job.ts";
import type { JobOutcomes, QueueCommand, WorkResult } from "./module.ts";
import type { Completion, LeasedJob } from "./transitions.ts";
import {
  ActiveJob,
  type Job,
  type JobLease,
  type ProgressReporter,
  WorkerLeases,
} from "./worker-leases.ts";

/**
 * Processes a job, synchronously or not. Throwing or rejecting fails the attempt. The return value
 * is the job's result, which is stored if the job has `keepResult`.
 */
export type JobHandler<Data> = (job: Job<Data>) => unknown;

/** The dependencies of a worker. */
export interface WorkerPorts {
  /** The lease duration in milliseconds. */
  readonly lease: number;
  readonly canPack: CanPack;
  command<Answer>(command: QueueCommand): Promise<Answer>;
  /** Sends the adds that this process has batched. */
  flushAdds(): void;
  /** Resolves once there may be work. */
  untilWork(signal: AbortSignal): Promise<void>;
  /** Starts the maintenance that a result assigns to this process, if any. */
  maintain(result: WorkResult): Promise<void> | undefined;
  delayClose(options: DelayCloseOptions): () => void;
  /** Called when the worker stops taking jobs. */
  closed(worker: { wake(): void }): void;
}

/** A worker prefetches as many jobs as it can run in this time. */
const PREFETCH_MS = 10;
const PREFETCH_MAX = 1_000;
/** Leased jobs that have not started after this time are returned to the queue. */
export const PREFETCH_TIMEOUT_MS = 100;
/** The maximum number of commands in flight. More would make the batches smaller. */
const IN_FLIGHT_MAX = 2;
/** The size of the results that one command reports. The last one may exceed it. */
const RESULTS_BYTES_MAX = 4 * 1024 * 1024;
const RETRY_MS = 250;
/** The pause before polling. Without it, all workers of a busy queue would race for each job. */
const BUSY_MS = 5;

/**
 * Runs a queue's jobs in this process. Created by `Queue.work`.
 *
 * One command reports a batch of outcomes and requests more jobs. Short jobs are prefetched so that
 * the round trip does not limit throughput, and are returned if they do not start soon.
 */
export class QueueWorker<Data = unknown> implements AsyncDisposable {
  private readonly ports: WorkerPorts;
  private readonly handler: JobHandler<Data>;
  private readonly concurrency: number;
  private readonly leases: WorkerLeases;
  /** Leased jobs that have not started. */
  private prefetched: (readonly [job: LeasedJob, held: JobLease])[] = [];
  private outcomes = new PendingOutcomes();
  private running = 0;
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
  private readonly report: ProgressReporter = async (job, held, value) => {
    const progress = toRecord("progress", value, this.ports.canPack);
    const requestedAt = performance.now();
    const { lease } = this.ports;
    const command = { type: "progress", job, token: held.token, progress, lease } as const;
    // Progress is advisory, so a failure to store it must not fail the job.
    const isRenewed = await this.ports.command<boolean | undefined>(command).catch(() => false);
    if (isRenewed) this.leases.renewed(held, requestedAt);
  };

  /** @internal Created by `Queue.work`. */
  constructor(ports: WorkerPorts, handler: JobHandler<Data>, concurrency: number) {
    this.ports = ports;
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
   * @returns A promise that resolves when the running jobs have finished.
   */
  close(): Promise<void> {
    this.closing ??= new Promise((resolve) => {
      this.onClosed = resolve;
      this.ports.closed(this);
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
    if (this.closing !== undefined) return 0;
    const ahead = Math.min(
      PREFETCH_MAX,
      Math.floor((this.concurrency * PREFETCH_MS) / this.jobDurationMs),
    );
    const has = this.running + this.prefetched.length + this.requested;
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
    const shouldSend = !ends.isEmpty || (want > 0 && this.expectsJobs);
    if (shouldSend && this.inFlight < IN_FLIGHT_MAX && !this.isStopped) void this.send(want);
  }

  private async send(want: number): Promise<void> {
    const { outcomes: ends, wakes } = this;
    const { lease } = this.ports;
    this.outcomes = ends.takeExcess();
    this.requested += want;
    this.inFlight++;
    // The result makes polling redundant, and a concurrent query would make the leader keep a
    // second copy of the queue.
    this.stopIdling();
    const requestedAt = performance.now();
    let result: WorkResult | undefined;
    try {
      const report = { done: ends.done, failed: ends.failed, back: ends.back };
      const command = { type: "work", ends: report, want, lease, canMaintain: true } as const;
      result = await this.ports.command<WorkResult>(command);
      this.failingSince = undefined;
    } catch (error) {
      this.fail(error, ends);
    }
    this.inFlight--;
    this.requested -= want;
    if (result !== undefined) {
      if (result.jobs.length > 0) this.take(result, requestedAt);
      if (result.isPaused) this.returnPrefetched();
      const maintenance = this.ports.maintain(result);
      if (maintenance !== undefined) void this.wakeAfter(maintenance);
      if (want > 0 && result.jobs.length < want && result.wait > 0 && wakes === this.wakes) {
        this.expectsJobs = false;
      }
      this.schedule();
    }
    if (!this.expectsJobs && this.inFlight === 0) this.idle(BUSY_MS);
    this.finishClosing();
  }

  private take({ token, jobs }: WorkResult, requestedAt: number): void {
    const held = this.leases.add(token, jobs.length, requestedAt);
    for (const job of jobs) this.prefetched.push([job, held]);
    // After a very late reply, the lease is about to expire.
    if (this.closing !== undefined || performance.now() > held.until) this.returnPrefetched();
    this.startJobs();
    this.armPrefetchTimer();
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
    while (this.running < this.concurrency) {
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
      this.running++;
      void this.runJob(...next);
    }
  }

  private async runJob(taken: LeasedJob, held: JobLease): Promise<void> {
    const begunAt = performance.now();
    const job = new ActiveJob<Data>(taken, held, this.report);
    const { handler } = this;
    let failure: { readonly thrown: unknown } | undefined;
    let kept: Completion[3];
    try {
      kept = keptResult(job, await handler(job), this.ports.canPack);
    } catch (thrown) {
      failure = { thrown };
    }
    this.recordOutcome(taken, job, kept, failure);
    ActiveJob.end(job);
    const took = performance.now() - begunAt;
    this.jobDurationMs =
      this.jobDurationMs === Number.POSITIVE_INFINITY
        ? took
        : this.jobDurationMs + (took - this.jobDurationMs) / 16;
    this.running--;
    this.startJobs();
    this.schedule();
    this.finishClosing();
  }

  /** Records a job's outcome for the next command. */
  private recordOutcome(
    [number, failures, record]: LeasedJob,
    job: ActiveJob<Data>,
    kept: Completion[3],
    failure: { readonly thrown: unknown } | undefined,
  ): void {
    const { token } = job;
    const { done, failed, back } = this.outcomes;
    // An aborted handler has neither succeeded nor failed.
    const wasStopped = ActiveJob.wasStopped(job);
    if (failure === undefined && !wasStopped) {
      const id = job.id === String(number) ? undefined : job.id;
      if (kept !== undefined) done.push([number, token, id, kept]);
      else done.push(id === undefined ? [number, token] : [number, token, id]);
    } else if (this.isNodeClosing) {
      // A failure during shutdown is often not the job's fault.
      back.push([number, token]);
    } else if (failure === undefined || wasStopped) {
      back.push([number, token, true]);
    } else {
      const { thrown } = failure;
      failed.push([
        number,
        token,
        describeFailure(thrown),
        retryDelay(thrown, failures + 1, record),
      ]);
    }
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
      this.outcomes.back.push([number, held.token]);
      held.end();
    }
    if (this.prefetched.length > 0) this.schedule();
    this.prefetched = [];
  }

  private async renew(tokens: readonly number[]): Promise<readonly number[] | undefined> {
    const { command, lease } = this.ports;
    try {
      return await command<readonly number[]>({ type: "renew", tokens, lease });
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
      await this.ports.untilWork(waiting.signal);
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
  private fail(error: unknown, ends: JobOutcomes): void {
    this.failingSince ??= performance.now();
    // Reports are idempotent. They become pointless once the lease has expired.
    if (performance.now() - this.failingSince < this.ports.lease) this.outcomes.add(ends);
    if (this.afterError(error) > 0) setTimeout(() => this.schedule(), RETRY_MS).unref();
  }

  /** Returns the retry delay in milliseconds, or stops the worker and returns -1. */
  private afterError(error: unknown): number {
    if (!(error instanceof RaftKVError && TERMINAL_CODES.has(error.code))) return RETRY_MS;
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
    const isIdle = this.running === 0 && this.inFlight === 0 && this.outcomes.isEmpty;
    if (this.running > 0 || !(isIdle || this.isStopped)) return;
    if (!this.isStopped && this.onClosed === undefined) return;
    this.leases.close();
    this.done?.();
    this.onClosed?.();
  }
}

/** Encodes a result that is to be kept. Another attempt would not make a bad one storable. */
function keptResult(job: ActiveJob<unknown>, result: unknown, canPack: CanPack): Completion[3] {
  const duration = ActiveJob.keepResult(job);
  try {
    return duration === undefined ? undefined : [duration, toRecord("result", result, canPack)];
  } catch (error) {
    throw new UnrecoverableError(`The result cannot be stored. ${(error as Error).message}`);
  }
}

type Writable<List> = List extends readonly (infer Item)[] ? Item[] : never;

/** Job outcomes that a worker has not yet reported to the queue. */
class PendingOutcomes implements JobOutcomes {
  readonly done: Writable<JobOutcomes["done"]> = [];
  readonly failed: Writable<JobOutcomes["failed"]> = [];
  readonly back: Writable<JobOutcomes["back"]> = [];

  get isEmpty(): boolean {
    return this.done.length === 0 && this.failed.length === 0 && this.back.length === 0;
  }

  /** Removes and returns the outcomes that do not fit in one command. */
  takeExcess(): PendingOutcomes {
    const excess = new PendingOutcomes();
    let bytes = 0;
    const last = this.done.findIndex(([, , , kept]) => {
      bytes += kept === undefined ? 0 : bytesOf(kept[1]);
      return bytes > RESULTS_BYTES_MAX;
    });
    if (last >= 0) excess.add({ done: this.done.splice(last + 1), failed: [], back: [] });
    return excess;
  }

  /** Adds the outcomes of a failed command, to report them again. */
  add({ done, failed, back }: JobOutcomes): void {
    for (const end of done) this.done.push(end);
    for (const end of failed) this.failed.push(end);
    for (const end of back) this.back.push(end);
  }
}
