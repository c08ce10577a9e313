/** The public job queue API. */

import {
  checkArguments,
  checkLease,
  checkOptions,
  checkString,
  invalidOption,
  isPlainObject,
  optionError,
} from "../../base/validation.ts";
import { guardArguments, throws } from "../../calls/argument-guards.ts";
import { resolveCallOptions } from "../../config/options/call-options.ts";
import { type DelayCloseOptions, type Keyspace, RaftKVError } from "../../node/core-api.ts";
import { nextTurn, type PartOptions, withKv } from "../part.ts";
import {
  type DeadJob,
  type JobInfo,
  type JobPage,
  type ListJobsOptions,
  QueueAdmin,
  type QueueStatus,
} from "./admin.ts";
import type { Enqueue } from "./archive/keys.ts";
import { JobCancelledError, JobTimeoutError, UnrecoverableError } from "./errors.ts";
import type { QueueCounts } from "./head-queries.ts";
import {
  checkDefaults,
  type DefaultJobOptions,
  JOB_OPTIONS,
  type JobOptions,
  type NewJob,
  unpackJob,
} from "./job.ts";
import type { LimitChanges } from "./limits.ts";
import { type QueueCommand, queueModule, type WorkResult } from "./module.ts";
import { type Backoff, bytesOf } from "./record.ts";
import { JobFailedError, ResultWaiters } from "./results.ts";
import type { JobState } from "./segment.ts";
import type { QueueLimits } from "./state.ts";
import { QueueStore } from "./store.ts";
import { DUPLICATE } from "./transitions.ts";
import { type JobHandler, QueueWorker } from "./worker.ts";
import { FailureLog, type QueueWorkerEvents } from "./worker-events.ts";
import type { Job } from "./worker-leases.ts";

export type {
  Backoff,
  DeadJob,
  DefaultJobOptions,
  Job,
  JobHandler,
  JobInfo,
  JobOptions,
  JobPage,
  JobState,
  LimitChanges,
  ListJobsOptions,
  QueueCounts,
  QueueLimits,
  QueueStatus,
  QueueWorker,
  QueueWorkerEvents,
};
export { JobCancelledError, JobFailedError, JobTimeoutError, UnrecoverableError };

/** Options of {@link openQueue}. */
export interface QueueOptions extends PartOptions {
  /**
   * The lease duration in milliseconds. A crashed worker's jobs are redelivered after up to this
   * long. Default: 10,000.
   */
  readonly lease?: number;
  /** Options for the jobs that are added through this handle. A job's own options override them. */
  readonly defaultJobOptions?: DefaultJobOptions | undefined;
}

/** Options of {@link Queue.work}. */
export interface WorkOptions {
  /** The number of jobs that this worker runs at a time. Default: 1. */
  readonly concurrency?: number;
}

/** The result of adding a job. */
export interface AddedJob {
  /** The job's custom id, or its number if it has none. */
  readonly id: string;
  /** `false` if a job with this id exists, or has completed within its `keepId`. */
  readonly added: boolean;
}

/** One job passed to {@link Queue.addMany}. */
export interface JobToAdd<Data> extends JobOptions {
  readonly data: Data;
}

/** Options of {@link Queue.waitForResult}. */
export interface WaitForResultOptions {
  /** Aborts the wait, such as `AbortSignal.timeout(30_000)`. There is no default timeout. */
  readonly signal?: AbortSignal | undefined;
}

/** The arguments of a transaction's `command` that add a job. Treat them as opaque. */
export type AddJobCommand = readonly [
  keyspace: Keyspace<readonly (string | number)[], object, string, never, never>,
  key: readonly (string | number)[],
  command: object,
];

/** An `add` call waiting to be batched. */
interface PendingAdd {
  readonly job: NewJob;
  readonly resolve: (number: number) => void;
  readonly reject: (error: unknown) => void;
}

const LEASE_MS_DEFAULT = 10_000;
const LEASE_MS_MIN = 1_000;
const CONCURRENCY_MAX = 10_000;
/** Limits of one batch of `add` calls. */
const BATCH_JOBS_MAX = 1_000;
const BATCH_BYTES_MAX = 1024 * 1024;
/** Limits of `addMany`, which uses a single command. */
const MANY_JOBS_MAX = 10_000;
const MANY_BYTES_MAX = 4 * 1024 * 1024;
/** For a call in the style of BullMQ's `add(name, data)`. */
const NO_NAME_HINT = "Jobs have no name: put it in the data.";

/**
 * A durable job queue with at-least-once delivery, retries, delays and priorities. Created by
 * {@link openQueue}.
 */
export class Queue<Data = unknown> extends QueueAdmin<Data> {
  private readonly lease: number;
  private readonly results: ResultWaiters;
  private readonly log: FailureLog;
  private readonly workers = new Set<{ wake(): void }>();
  /** The next batch. */
  private adding: PendingAdd[] = [];
  private addingBytes = 0;
  /** Resolves the promise by which the batch delays the node's `close()`. */
  private whenAdded: ((sent: Promise<void>) => void) | undefined;

  /** @internal Created by `openQueue`. */
  constructor(store: QueueStore, lease: number) {
    super(store);
    this.lease = lease;
    this.results = new ResultWaiters(store);
    this.log = new FailureLog(store.keyspace);
  }

  /**
   * Adds a job. If the call fails with `outcome: "unknown"`, the job may have been added. A job
   * with an `id` is safe to add again.
   *
   * @param data - Any storable value of up to 1 MiB. It is copied.
   * @param options - The job's id, delay, priority and retry settings.
   * @returns The job's id and whether it was new, once it is durable.
   * @throws `OVERLOADED` if 256 MiB of this process's jobs are waiting to enter the queue.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.command`.
   */
  async add(data: Data, options?: JobOptions): Promise<AddedJob> {
    if (typeof data === "string" && options !== undefined)
      checkOptions(options, JOB_OPTIONS, "option", NO_NAME_HINT);
    const job = this.store.newJob(data, options);
    const [record] = unpackJob(job);
    const batch = (resolve: (number: number) => void, reject: (error: unknown) => void) => {
      if (this.adding.length === 0) this.flushSoon();
      this.adding.push({ job, resolve, reject });
      this.addingBytes += bytesOf(record);
      if (this.adding.length >= BATCH_JOBS_MAX || this.addingBytes >= BATCH_BYTES_MAX) this.flush();
    };
    return toAddedJob(await this.store.keyspace.traceWrite("add", () => new Promise(batch)), job);
  }

  /**
   * Atomically adds several jobs.
   *
   * @param jobs - Up to 10,000 jobs with 4 MiB of data in total.
   * @returns One result per job, in order.
   * @throws The errors of {@link add}.
   */
  async addMany(jobs: Iterable<JobToAdd<Data>>): Promise<AddedJob[]> {
    if (typeof jobs !== "object" || jobs === null || !(Symbol.iterator in jobs)) {
      throw invalidOption("The jobs argument", jobs, "a list, such as [{ data: 1 }]");
    }
    const newJobs: NewJob[] = [];
    let bytes = 0;
    for (const given of jobs) {
      const job = this.newJobOfList(given, newJobs.length);
      bytes += bytesOf(unpackJob(job)[0]);
      if (newJobs.push(job) > MANY_JOBS_MAX || bytes > MANY_BYTES_MAX) {
        const limit = `${MANY_JOBS_MAX} jobs of ${MANY_BYTES_MAX} bytes`;
        throw optionError(
          `The first ${newJobs.length} jobs of addMany take ${bytes} bytes, but the limit is ${limit}. Split them into several calls.`,
        );
      }
    }
    if (newJobs.length === 0) return [];
    this.flush();
    const adding = this.store.keyspace.beforeClose(this.store.add(newJobs));
    this.wake();
    return (await adding).map((number, at) => toAddedJob(number, newJobs[at] as NewJob));
  }

  /**
   * Prepares a job to be added by a transaction, so that it exists if and only if the transaction
   * commits. Spread the result into `command` of `kv.atomic()` or `kv.transaction()`. The command
   * returns the job's id, which is a UUID unless you pass one, and never causes a conflict. A job with
   * a duplicate id is dropped without failing the transaction, so prepare each job separately.
   *
   * @param data - Any storable value of up to 1 MiB. It is copied.
   * @param options - The job's id, delay, priority and retry settings.
   * @throws `INVALID_OPTION` or `DATA_CLONE` if an argument is invalid.
   * @example
   * ```ts
   * await kv.atomic().command(orders, 7, "place").command(...mails.addCommand({ order: 7 })).commit();
   * ```
   */
  addCommand(data: Data, options?: JobOptions): AddJobCommand {
    const { keyspace, transactionJobs } = this.store;
    // Earlier calls of `add` go first.
    this.flush();
    return [keyspace, ...transactionJobs.prepare(data, options)] as unknown as AddJobCommand;
  }

  /** @internal Prepares another job with the data and options of one from `addCommand`. */
  addCommandLike([keyspace, , command]: AddJobCommand): AddJobCommand {
    this.flush();
    const write = this.store.transactionJobs.prepareLike(command as Enqueue);
    return [keyspace, ...write] as unknown as AddJobCommand;
  }

  /**
   * Waits for a job that was added with `keepResult`, in any process.
   *
   * @param id - The job's id.
   * @param options - An abort signal.
   * @returns The value that the job's handler returned.
   * @throws {@link JobFailedError} if the job is dead.
   * @throws `NOT_FOUND` if the job does not exist, was removed, or its result has expired.
   * @throws `INVALID_OPTION` if the job has no `keepResult`, `ABORTED`, and the errors of `get`.
   */
  async waitForResult<Result = unknown>(
    id: string,
    options: WaitForResultOptions = {},
  ): Promise<Result> {
    checkOptions(options, ["signal"]);
    const { signal } = resolveCallOptions({ signal: options.signal });
    this.flush();
    return (await this.results.wait(checkString("id", id), signal)) as Result;
  }

  /**
   * Starts a worker in this process. Delivery is at least once: a job runs again if its worker
   * crashes or is partitioned.
   *
   * @param handler - Called for each job. Throwing or rejecting fails the attempt.
   * @param options - The worker's concurrency.
   * @returns The worker, which runs until it is closed. It emits `completed`, `failed` and `error`.
   * @throws `INVALID_OPTION` if an argument is invalid.
   */
  work(handler: JobHandler<Data>, options: WorkOptions = {}): QueueWorker<Data> {
    if (typeof handler !== "function") throw invalidOption("The handler", handler, "a function");
    checkOptions(options, ["concurrency"], "option", "For a rate limit, call queue.setLimits.");
    const { concurrency = 1 } = options;
    if (!Number.isInteger(concurrency) || concurrency < 1 || concurrency > CONCURRENCY_MAX) {
      const allowed = `a whole number from 1 to ${CONCURRENCY_MAX}`;
      throw invalidOption("The option concurrency", concurrency, allowed);
    }
    const { store, workers, lease } = this;
    const ports = {
      lease,
      log: this.log,
      cancellations: store.cancellations,
      command: <Answer>(command: QueueCommand) => store.command<Answer>(command),
      flushAdds: () => this.flush(),
      untilWork: (signal: AbortSignal, waiter?: string) => store.untilWork(signal, waiter),
      maintain: (result: WorkResult) => store.maintain(result),
      delayClose: (delay: DelayCloseOptions) => store.keyspace.delayClose(delay),
      closed: (worker: { wake(): void }) => {
        workers.delete(worker);
        store.inbox.setWatching(workers.size > 0);
      },
    };
    const worker = new QueueWorker(ports, handler, concurrency);
    workers.add(worker);
    store.inbox.setWatching(true);
    return worker;
  }

  /**
   * Continues after a restore that was interrupted, or whose backup lacks keys, by abandoning the
   * missing jobs. Call it only when no restore is running.
   *
   * @returns The number of keys missing from a backup of 0.2.0 (format 5).
   * @throws The errors of `Keyspace.command`.
   */
  skipMissing(): Promise<number> {
    return this.store.keyspace.beforeClose(this.store.skipMissing());
  }

  private newJobOfList(job: JobToAdd<Data>, at: number): NewJob {
    const what = `Job ${at} of the list`;
    if (!isPlainObject(job)) throw invalidOption(what, job, "an object, such as { data: 1 }");
    const { data, ...options } = job;
    try {
      return this.store.newJob(data, Object.keys(options).length === 0 ? undefined : options);
    } catch (error) {
      if (!(error instanceof RaftKVError) || error.code !== "INVALID_OPTION") throw error;
      throw optionError(`${what}: ${error.message}`);
    }
  }

  private flushSoon(): void {
    const sent = new Promise<void>((resolve) => {
      this.whenAdded = resolve;
    });
    void this.store.keyspace.beforeClose(sent);
    void nextTurn().then(() => this.flush());
  }

  /** @internal Sends the current batch. */
  protected override flush(): void {
    const { adding, whenAdded } = this;
    if (adding.length === 0) return;
    this.adding = [];
    this.addingBytes = 0;
    const sent = this.send(adding);
    whenAdded?.(sent);
  }

  private async send(adding: readonly PendingAdd[]): Promise<void> {
    try {
      const sent = this.store.add(adding.map(({ job }) => job));
      // The workers' requests are ordered after the add.
      this.wake();
      const numbers = await sent;
      for (const [at, { resolve }] of adding.entries()) resolve(numbers[at] as number);
    } catch (error) {
      for (const { reject } of adding) reject(error);
    }
  }

  /** @internal */
  protected override wake(): void {
    for (const worker of this.workers) worker.wake();
  }
}

guardArguments(Queue, "queue", {
  add: { takes: "data, options", remedy: NO_NAME_HINT },
  addMany: { takes: "jobs", remedy: "Give each job its own options: [{ data, delay }]." },
  addCommand: {
    takes: "data, options",
    remedy: "Spread its result into the transaction: tx.command(...queue.addCommand(data)).",
    fails: throws,
  },
  waitForResult: "id, options",
  work: { takes: "handler, options", fails: throws },
  skipMissing: "",
});

/**
 * Opens a job queue shared by all processes.
 *
 * @param name - The name of the keyspace that stores the data.
 * @param options - The lease duration, default job options and the node to use.
 * @returns The queue.
 * @throws `INVALID_OPTION` if an option is invalid, and the errors of `openKeyspace`.
 * @example
 * ```ts
 * const mail = await openQueue<{ to: string }>("mail");
 * mail.work(({ data }) => sendMail(data.to), { concurrency: 10 });
 * await mail.add({ to: "ada@example.com" }, { attempts: 5 });
 * ```
 */
export async function openQueue<Data = unknown>(
  name: string,
  options: QueueOptions = {},
): Promise<Queue<Data>> {
  checkArguments(arguments, "openQueue(name, options)");
  checkOptions(options, ["kv", "policy", "lease", "defaultJobOptions"]);
  const { lease = LEASE_MS_DEFAULT, defaultJobOptions: given } = options;
  checkLease(lease, LEASE_MS_MIN);
  const defaults = given === undefined ? undefined : checkDefaults(given);
  const store = await withKv(options, async (kv) => {
    const open = (ordered?: true) =>
      kv.openKeyspace(name, queueModule, null, options.policy, ordered && { ordered });
    return new QueueStore(kv, await open(), () => open(true));
  });
  store.defaults = defaults;
  await store.tryUpgrade();
  return new Queue(store, lease);
}

function toAddedJob(number: number, job: NewJob): AddedJob {
  return { id: unpackJob(job)[1] ?? String(number), added: number !== DUPLICATE };
}
