/** A worker's leases, and the job objects passed to its handler. */
import { RaftKVError } from "../../node/core-api.ts";
import { LEASE_SAFE_RATIO } from "../part.ts";
import { readRecord } from "./job.ts";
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
  /** Aborted before the job can be delivered to another process. */
  readonly signal: AbortSignal;
  /**
   * Publishes the job's progress, which `Queue.get` returns while the job is active, and renews its
   * lease. A report that cannot be stored, for example during a failover, is dropped.
   *
   * @param progress - Any storable value of up to 4 KiB, such as a percentage.
   * @throws `INVALID_OPTION` if it is larger, and `DATA_CLONE`.
   */
  readonly updateProgress: (progress: unknown) => Promise<void>;
}

/** Stores a job's progress. Rejects only if the value cannot be stored. */
export type ProgressReporter = (job: number, held: JobLease, progress: unknown) => Promise<void>;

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
  private readonly checkTimer: NodeJS.Timeout;
  private expiryTimer: NodeJS.Timeout | undefined;
  private all: JobLease[] = [];

  /** `renew` returns the lost tokens, or `undefined` if the command failed. */
  constructor(lease: number, renew: WorkerLeases["renew"]) {
    this.lease = lease;
    this.renew = renew;
    // Only the node keeps the process alive.
    this.checkTimer = setInterval(() => void this.check(), lease / CHECKS_PER_LEASE).unref();
  }

  /** Tracks a lease that was requested at `requestedAt`. */
  add(token: number, jobs: number, requestedAt: number): JobLease {
    const held = new JobLease(token, jobs, requestedAt + this.lease * LEASE_SAFE_RATIO);
    this.all.push(held);
    return held;
  }

  /** Records a renewal that was requested at `requestedAt`. */
  renewed(held: JobLease, requestedAt: number): void {
    held.extend(requestedAt + this.lease * LEASE_SAFE_RATIO);
  }

  /** Stops the timers. */
  close(): void {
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
    const old = this.all.filter(({ until }) => until - now < this.lease / 2);
    if (old.length === 0) return;
    const lost = await this.renew(old.map(({ token }) => token));
    for (const held of old) {
      if (lost?.includes(held.token)) held.lose();
      else if (lost !== undefined) this.renewed(held, now);
    }
  }
}

/** The implementation of `Job`. */
export class ActiveJob<Data> implements Job<Data> {
  readonly id: string;
  readonly data: Data;
  readonly attempt: number;
  readonly token: number;
  readonly #held: JobLease;
  readonly #number: number;
  readonly #keepResult: number | undefined;
  readonly #report: ProgressReporter;
  #controller: AbortController | undefined;

  constructor([number, failures, record]: LeasedJob, held: JobLease, report: ProgressReporter) {
    const { data, settings } = readRecord(record);
    this.id = settings.id ?? String(number);
    this.data = data as Data;
    this.attempt = failures + 1;
    this.token = held.token;
    this.#held = held;
    this.#number = number;
    this.#keepResult = settings.keepResult;
    this.#report = report;
  }

  /** A getter, so that handlers can destructure it. */
  get updateProgress(): (progress: unknown) => Promise<void> {
    return (progress) => this.#report(this.#number, this.#held, progress);
  }

  /** Created lazily: most handlers never use it, and it costs more than the rest of the job. */
  get signal(): AbortSignal {
    if (this.#controller === undefined) {
      this.#controller = new AbortController();
      this.#held.attach(this.#controller);
    }
    return this.#controller.signal;
  }

  /** How long the job's result is to be kept, if at all. */
  static keepResult(job: ActiveJob<unknown>): number | undefined {
    return job.#keepResult;
  }

  /** Whether the handler accessed the signal and the signal was aborted. */
  static wasStopped(job: ActiveJob<unknown>): boolean {
    return job.#controller?.signal.aborted === true;
  }

  /** Records that the handler has returned. */
  static end(job: ActiveJob<unknown>): void {
    job.#held.end(job.#controller);
  }
}

function abort(controller: AbortController): void {
  controller.abort(
    new RaftKVError("TIMEOUT", "The job's lease was not renewed, and another worker may run it."),
  );
}
