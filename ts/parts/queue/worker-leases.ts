/** A worker's leases, and the jobs that it runs under them. */
import { LEASE_SAFE_RATIO } from "../../base/limits.ts";
import { checkArguments, checkDelay, rejectOnThrow } from "../../base/validation.ts";
import { RaftKVError } from "../../node/core-api.ts";
import { readRecord, type Settings } from "./record.ts";
import type { LeasedJob } from "./transitions.ts";

/** The job passed to a handler. */
export interface Job<Data = unknown> {
  /** The job's custom id, or its number if it has none. */
  readonly id: string;
  readonly data: Data;
  /** The attempt number, starting at 1. A worker crash does not count as an attempt. */
  readonly attempt: number;
  /**
   * A fencing token, greater than that of every earlier delivery of this job. Pass it to the
   * resources you modify and have them reject lower tokens: a stalled process may resume after
   * losing the job.
   */
  readonly token: number;
  /**
   * Aborted when the attempt times out, when the job is cancelled, and before it can be delivered to
   * another process.
   */
  readonly signal: AbortSignal;
  /**
   * Publishes the job's progress, which `Queue.get` returns, and renews its lease. A valid
   * report that does not reach the queue, for example during a failover, is dropped.
   *
   * @param progress - Any storable value of up to 4 KiB, such as a percentage.
   * @throws `INVALID_OPTION` if it is larger, and `DATA_CLONE`.
   */
  readonly updateProgress: (progress: unknown) => Promise<void>;
  /**
   * Makes the job run again later instead of completing when the handler returns, without using an
   * attempt: `return job.postpone(5_000)`.
   *
   * @param delay - The milliseconds from the handler's return to the next run. A negative one is 0.
   * @throws `INVALID_OPTION`, also for a timestamp.
   */
  readonly postpone: (delay: number) => void;
}

/** What a job's methods need of its worker. */
export interface JobPorts {
  /** Stores a job's progress. Rejects only if the value cannot be stored. */
  report(job: number, held: JobLease, progress: unknown): Promise<void>;
}

/** Checks for renewal and expiry per lease period. */
const CHECKS_PER_LEASE = 8;

/**
 * The lease on the jobs returned by one command. Without a renewal it becomes overdue, which aborts
 * the jobs' signals, but it is renewed until the queue says that it is lost: its handlers may still
 * be running.
 */
export class JobLease {
  readonly token: number;
  /** When the jobs arrived, and when the lease becomes overdue, by `performance.now()`. */
  readonly since: number = performance.now();
  until: number;
  isLost = false;
  /** Whether the queue has been told that the remaining jobs have started. */
  isConfirmed = false;
  private isOverdue = false;
  /** The number of unfinished jobs. */
  private left: number;
  /** The controllers of the signals that handlers have accessed. */
  private readonly controllers = new Set<AbortController>();

  constructor(token: number, jobs: number, until: number) {
    this.token = token;
    this.left = jobs;
    this.until = until;
  }

  get isOver(): boolean {
    return this.left === 0 || this.isLost;
  }

  /** Marks the lease as lost and aborts its jobs' signals. */
  lose(): void {
    this.isLost = true;
    this.markOverdue();
  }

  /** Aborts the jobs' signals. */
  markOverdue(): void {
    this.isOverdue = true;
    for (const controller of this.controllers) abort(controller);
    this.controllers.clear();
  }

  /** Records a renewal. */
  extend(until: number): void {
    this.until = Math.max(this.until, until);
    this.isOverdue &&= this.isLost || this.until <= performance.now();
  }

  /** Aborts the controller when the lease is overdue or lost. */
  attach(controller: AbortController): void {
    if (this.isOverdue) abort(controller);
    else this.controllers.add(controller);
  }

  /** Records that a job has finished, and detaches its signal. */
  end(controller?: AbortController): void {
    this.left--;
    if (controller !== undefined) this.controllers.delete(controller);
  }
}

/** Renews a worker's leases and detects their loss. */
export class WorkerLeases {
  private readonly lease: number;
  private readonly renew: (tokens: readonly number[]) => Promise<readonly number[] | undefined>;
  /** Runs only while there are leases. */
  private checkTimer: NodeJS.Timeout | undefined;
  private isClosed = false;
  private expiryTimer: NodeJS.Timeout | undefined;
  private all: JobLease[] = [];

  /** `renew` returns the lost tokens, or `undefined` if the command failed. */
  constructor(lease: number, renew: WorkerLeases["renew"]) {
    this.lease = lease;
    this.renew = renew;
  }

  /** Tracks a lease that was requested at `requestedAt`. */
  add(token: number, jobs: number, requestedAt: number): JobLease {
    const held = new JobLease(token, jobs, requestedAt + this.lease * LEASE_SAFE_RATIO);
    this.all.push(held);
    if (this.checkTimer === undefined && !this.isClosed) {
      // Only the node keeps the process alive.
      this.checkTimer = setInterval(() => void this.check(), this.lease / CHECKS_PER_LEASE).unref();
    }
    return held;
  }

  /** Records a renewal that was requested at `requestedAt`. */
  renewed(held: JobLease, requestedAt: number): void {
    held.extend(requestedAt + this.lease * LEASE_SAFE_RATIO);
  }

  /** Returns the leases that the queue may still take for prefetched. */
  unconfirmed(): JobLease[] {
    return this.all.filter((held) => !held.isOver && !held.isConfirmed);
  }

  /** Stops the timers. */
  close(): void {
    this.isClosed = true;
    clearInterval(this.checkTimer);
    clearTimeout(this.expiryTimer);
  }

  /** Marks all leases as lost. */
  lose(): void {
    for (const held of this.all) if (!held.isOver) held.lose();
  }

  /** Marks overdue leases, and sets a timer if another is overdue before the next check. */
  private expire(now: number): void {
    this.all = this.all.filter((held) => !held.isOver);
    let left = this.lease;
    for (const held of this.all) {
      if (now >= held.until) held.markOverdue();
      else left = Math.min(left, held.until - now);
    }
    clearTimeout(this.expiryTimer);
    if (left >= this.lease / CHECKS_PER_LEASE) return;
    this.expiryTimer = setTimeout(() => this.expire(performance.now()), Math.ceil(left)).unref();
  }

  private async check(): Promise<void> {
    const now = performance.now();
    this.expire(now);
    if (this.all.length === 0) {
      clearInterval(this.checkTimer);
      this.checkTimer = undefined;
    }
    const old = this.all.filter(({ until }) => until - now < this.lease / 2);
    if (old.length === 0) return;
    const lost = await this.renew(old.map(({ token }) => token));
    for (const held of old) {
      if (lost?.includes(held.token)) held.lose();
      else if (lost !== undefined) this.renewed(held, now);
    }
  }
}

/** One run of a job's handler. */
export class JobRun<Data> {
  readonly job: Job<Data>;
  readonly taken: LeasedJob;
  readonly held: JobLease;
  readonly settings: Settings;
  readonly begunAt: number = performance.now();
  /** Enforces the job's timeout. */
  timer: NodeJS.Timeout | undefined;
  postponedBy: number | undefined;
  /** Whether the worker has stopped waiting for the handler. */
  isOver = false;
  private readonly ports: JobPorts;
  private controller: AbortController | undefined;

  constructor(taken: LeasedJob, held: JobLease, ports: JobPorts) {
    const [number, failures, record] = taken;
    const { data, settings } = readRecord(record);
    this.taken = taken;
    this.held = held;
    this.settings = settings;
    this.ports = ports;
    this.job = new ActiveJob(this, settings.id ?? String(number), data as Data, failures + 1);
  }

  /** Created lazily: most handlers never use it, and it costs more than the rest of the job. */
  get signal(): AbortSignal {
    if (this.controller === undefined) {
      this.controller = new AbortController();
      if (!this.isOver) this.held.attach(this.controller);
    }
    return this.controller.signal;
  }

  /** Whether the handler accessed the signal and the signal was aborted. */
  get wasStopped(): boolean {
    return this.controller?.signal.aborted === true;
  }

  report(progress: unknown): Promise<void> {
    return this.ports.report(this.taken[0], this.held, progress);
  }

  postpone(delay: number): void {
    this.postponedBy = checkDelay("delay of postpone", delay);
  }

  /** Ends the run. With a `reason`, the handler has not returned, and its signal aborts. */
  end(reason?: Error): void {
    this.isOver = true;
    if (this.timer !== undefined) clearTimeout(this.timer);
    this.held.end(this.controller);
    if (reason === undefined) return;
    this.controller ??= new AbortController();
    this.controller.abort(reason);
  }
}

/** The implementation of `Job`. Its methods are getters, so that handlers can destructure them. */
class ActiveJob<Data> implements Job<Data> {
  readonly id: string;
  readonly data: Data;
  readonly attempt: number;
  readonly token: number;
  readonly #run: JobRun<Data>;

  constructor(run: JobRun<Data>, id: string, data: Data, attempt: number) {
    this.id = id;
    this.data = data;
    this.attempt = attempt;
    this.token = run.held.token;
    this.#run = run;
  }

  get updateProgress(): (progress: unknown) => Promise<void> {
    return (...args) =>
      rejectOnThrow(() => {
        checkArguments(args, { usage: "job.updateProgress(progress)", remedy: "Pass one value." });
        return this.#run.report(args[0]);
      });
  }

  get postpone(): (delay: number) => void {
    return (...args) => {
      checkArguments(args, "job.postpone(delay)");
      this.#run.postpone(args[0]);
    };
  }

  get signal(): AbortSignal {
    return this.#run.signal;
  }
}

function abort(controller: AbortController): void {
  controller.abort(
    new RaftKVError("TIMEOUT", "The job's lease was not renewed, and another worker may run it."),
  );
}
