/** The operations that inspect and edit a queue. They need no worker and start no timer. */

import { checkOptions, checkString, invalidOption } from "../../base/validation.ts";
import { guardArguments } from "../../calls/argument-guards.ts";
import type { QueueKeyspace, Transactor } from "./connection.ts";
import { type Drained, Drainer } from "./drain.ts";
import { clearDeadJobs, JobEditor } from "./edits.ts";
import type { QueueCounts, QueueTotals } from "./head-queries.ts";
import { checkLimits, type LimitChanges } from "./limits.ts";
import type { EditAction } from "./module.ts";
import { type Failure, type JobRecord, readRecord } from "./record.ts";
import { asOf, itemOf, type JobState, type Segment } from "./segment.ts";
import type { QueueLimits } from "./state.ts";
import { QueueStore } from "./store.ts";

/** A job as stored in the queue. Fields that do not apply are absent. */
export interface JobInfo<Data = unknown> {
  readonly id: string;
  readonly state: JobState;
  readonly data: Data;
  readonly priority: number;
  /** The number of failed attempts. */
  readonly attempts: number;
  /** Absent if a release before 0.3.0 accepted the job. */
  readonly addedAt?: Date;
  /** When a delayed job becomes due. */
  readonly runAt?: Date;
  /** When the running attempt started, or else the one that failed last. */
  readonly startedAt?: Date;
  /** The last value that this attempt passed to `updateProgress`. */
  readonly progress?: unknown;
  /** Why the job is dead, or why its last attempt failed. */
  readonly error?: string;
  /** That attempt's error with its stack and causes, in up to 8,000 characters. */
  readonly stack?: string;
  /** When the job completed or died. */
  readonly finishedAt?: Date;
  /** The value that a completed job's handler returned. */
  readonly result?: unknown;
}

/** Options of `Queue.list`. */
export interface ListJobsOptions {
  /** The maximum number of jobs, from 1 to 1,000. Default: 100. */
  readonly limit?: number | undefined;
  /** The `cursor` of the previous page. */
  readonly cursor?: string | undefined;
}

/** A page of jobs. */
export interface JobPage<Data = unknown> {
  readonly jobs: JobInfo<Data>[];
  /** Pass this to get the next page. Absent after the last one. */
  readonly cursor?: string;
}

/** The result of `Queue.status`. */
export interface QueueStatus extends QueueCounts {
  /**
   * For how many milliseconds the oldest waiting job has been ready to run. `null` if no job is
   * waiting, or releases before 0.3.0 accepted the oldest ones.
   */
  readonly oldestWaitingAge: number | null;
}

/** A dead letter: a job that failed permanently. */
export interface DeadJob<Data> extends Pick<JobInfo, "stack" | "startedAt" | "progress"> {
  readonly id: string;
  readonly data: Data;
  /** The error of the last attempt. */
  readonly error: string;
  readonly attempts: number;
  readonly diedAt: Date;
}

const STATES: readonly JobState[] = ["waiting", "delayed", "active", "dead", "completed"];
const LIST_MAX = 1_000;
const DEAD_MAX = 10_000;
const CURSOR = /^([a-z]+):(\d{28})$/;

/** Inspects and edits the jobs of a queue. The base class of `Queue`. */
export class QueueAdmin<Data = unknown> {
  /** The name of the queue and of its keyspace. */
  readonly name: string;
  /** @internal */
  protected readonly store: QueueStore;
  private readonly editor: JobEditor;
  private readonly drainer: Drainer;

  /** @internal Created by `queueAdmin`. */
  constructor(store: QueueStore) {
    this.name = store.keyspace.name;
    this.store = store;
    this.editor = new JobEditor(store);
    this.drainer = new Drainer(store);
  }

  /**
   * Counts the queue's jobs.
   *
   * @returns The number of jobs in each state, whether the queue is paused, and its limits.
   * @throws The errors of `Keyspace.query`.
   */
  async counts(): Promise<QueueCounts> {
    const counts = await this.store.counts();
    return counts ?? { waiting: 0, delayed: 0, active: 0, dead: 0, paused: false };
  }

  /**
   * Reports what monitoring needs.
   *
   * @returns The result of `counts`, and the age of the oldest waiting job.
   * @throws The errors of `Keyspace.query`.
   */
  async status(): Promise<QueueStatus> {
    const counts = await this.counts();
    const oldestWaitingAge = counts.waiting === 0 ? null : await this.store.lookup.oldestAge();
    return { ...counts, oldestWaitingAge };
  }

  /** @internal The outcomes so far, or `undefined` if the queue's leader does not count them. */
  async totals(): Promise<QueueTotals | undefined> {
    return (await this.store.view({ view: "archive" }))?.totals;
  }

  /**
   * Looks a job up.
   *
   * @param id - The job's id.
   * @returns The job, or `undefined` if it does not exist. A completed job exists only for the time
   *   given by its `keepResult`.
   * @throws `INVALID_OPTION`, `UPGRADE_REQUIRED`, and the errors of `Keyspace.query`.
   */
  async get(id: string): Promise<JobInfo<Data> | undefined> {
    checkString("id", id);
    const found = await this.store.locate(id);
    const job = found && asOf(found.job, found.now);
    return job && toJobInfo(job);
  }

  /**
   * Lists the jobs of one state: waiting jobs in delivery order, delayed ones by due time, active
   * ones as added, dead ones by time of death and completed ones by expiry. A listing is no
   * snapshot, and a page of large jobs ends after about 8 MiB.
   *
   * @param state - The state.
   * @param options - The page's size and position.
   * @returns A page of jobs.
   * @throws `INVALID_OPTION`, `UPGRADE_REQUIRED`, and the errors of `Keyspace.query`.
   */
  async list(state: JobState, options: ListJobsOptions = {}): Promise<JobPage<Data>> {
    if (!STATES.includes(state))
      throw invalidOption("The state", state, `one of ${STATES.join(", ")}`);
    checkOptions(options, ["limit", "cursor"]);
    const { limit = 100, cursor } = options;
    checkCount("The option limit", limit, LIST_MAX);
    const [, from, after = ""] = (typeof cursor === "string" && CURSOR.exec(cursor)) || [];
    if (cursor !== undefined && from !== state) {
      throw invalidOption("The option cursor", cursor, `the cursor of a page of ${state} jobs`);
    }
    if (state === "waiting" || state === "delayed") await this.store.catchUp();
    const { jobs, hasMore } = await this.store.lookup.list(state, after, limit);
    const next = hasMore && { cursor: `${state}:${itemOf(jobs.at(-1) as Segment)}` };
    return { jobs: jobs.map((job) => toJobInfo(job)), ...next };
  }

  /** Stops all workers from starting jobs until `resume`. Jobs that have started continue. */
  async pause(): Promise<void> {
    await this.store.command({ type: "pause", isPaused: true });
    await this.store.recaller.recall();
  }

  /** Resumes a paused queue for all processes. */
  async resume(): Promise<void> {
    await this.store.command({ type: "pause", isPaused: false });
    this.wake();
  }

  /**
   * Lists the first dead letters. Use `list("dead")` to page through all of them.
   *
   * @param count - The maximum number of jobs, from 1 to 10,000. Default: 100.
   * @returns The jobs, oldest failure first.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.query`.
   */
  async dead(count = 100): Promise<DeadJob<Data>[]> {
    checkCount("The number of jobs", count, DEAD_MAX);
    const { jobs } = await this.store.lookup.list("dead", "", count);
    return jobs.map((job) => {
      const { state, priority, addedAt, error = "", finishedAt, ...rest } = toJobInfo<Data>(job);
      return { ...rest, error, diedAt: finishedAt as Date };
    });
  }

  /**
   * Requeues a dead job and resets its attempts.
   *
   * @param id - The job's id.
   * @returns Whether a dead job had this id.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.command`.
   */
  async retry(id: string): Promise<boolean> {
    const { store } = this;
    const exists = await store.keyspace.beforeClose(
      this.editor.edit("retry", checkString("id", id)),
    );
    this.wake();
    return exists;
  }

  /**
   * Removes a job that is not running, and frees its id, also if only that remains of a completed job.
   *
   * @param id - The job's id.
   * @returns `false` if the id is free already, or the job is running. `cancel` such a job first.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.command`.
   */
  async remove(id: string): Promise<boolean> {
    checkString("id", id);
    this.flush();
    const { store } = this;
    return store.keyspace.beforeClose(store.inOrder(id, () => this.editor.edit("remove", id)));
  }

  /**
   * Stops a waiting, delayed or active job and makes it dead, without further attempts. The signal
   * of an active job aborts with `JobCancelledError`, and its worker stops waiting for the handler.
   *
   * @param id - The job's id.
   * @returns `false` if the job does not exist, is dead or has completed.
   * @throws `INVALID_OPTION`, `UPGRADE_REQUIRED`, and the errors of `Keyspace.command`.
   */
  async cancel(id: string): Promise<boolean> {
    checkString("id", id);
    const { store } = this;
    this.flush();
    return store.keyspace.beforeClose(store.inOrder(id, () => this.editor.edit("cancel", id)));
  }

  /**
   * @internal Retries, removes or cancels a job only if it is still what an operator saw. `addedAt`
   * tells it from a later job with the same id.
   */
  async editAsSeen(
    action: EditAction,
    id: string,
    { state, addedAt }: { readonly state: JobState; readonly addedAt: string | undefined },
  ): Promise<boolean> {
    const found = await this.store.locate(id);
    const job = found && asOf(found.job, found.now);
    if (job?.state !== state) return false;
    if (addedAt !== undefined && toJobInfo(job).addedAt?.toJSON() !== addedAt) return false;
    return this.store.keyspace.beforeClose(this.editor.edit(action, id, [job.first, state]));
  }

  /**
   * Removes all jobs that are waiting, delayed or prefetched now, in batches, and frees their ids.
   * Workers can start jobs until it resolves, unless the queue is paused. If the call fails, repeat it.
   *
   * @returns The number of jobs.
   * @throws `UPGRADE_REQUIRED`, and the errors of `Keyspace.command`.
   */
  async drain(): Promise<number> {
    this.flush();
    return this.store.keyspace.traceWrite("drain", () => this.drainer.all());
  }

  /** @internal Drains for about `duration` milliseconds, so that the CLI can show progress. */
  drainFor(duration: number, cursor?: number): Promise<Drained> {
    return this.drainer.some(duration, cursor);
  }

  /**
   * Limits the jobs of all workers together. The limits are stored in the queue, and `counts`
   * reports them. Jobs that they hold back stay waiting.
   *
   * @param changes - The limits to change. `null` removes one.
   * @returns The queue's limits after the change.
   * @throws `INVALID_OPTION`, and the errors of `Keyspace.command`.
   * @example
   * ```ts
   * await mail.setLimits({ concurrency: 5, rate: { max: 100, duration: 60_000 } });
   * ```
   */
  async setLimits(changes: LimitChanges): Promise<QueueLimits> {
    const command = { type: "limit", changes: checkLimits(changes) } as const;
    const limits = await this.store.command<QueueLimits>(command);
    await this.store.recaller.recall();
    return limits;
  }

  /**
   * Requeues all jobs that are dead now, in batches. If the call fails, repeat it.
   *
   * @returns The number of jobs.
   * @throws The errors of `Keyspace.command`.
   */
  async retryDead(): Promise<number> {
    const count = await clearDeadJobs(this.store, "retry");
    this.wake();
    return count;
  }

  /**
   * Removes all jobs that are dead now, in batches. If the call fails, repeat it.
   *
   * @returns The number of jobs.
   * @throws The errors of `Keyspace.command`.
   */
  async removeDead(): Promise<number> {
    return clearDeadJobs(this.store, "remove");
  }

  /** @internal Sends the adds that are being batched. */
  protected flush(): void {}

  /** @internal Tells this process's workers that there may be jobs. */
  protected wake(): void {}
}

guardArguments(QueueAdmin, "queue", {
  counts: "",
  status: "",
  get: "id",
  list: "state, options",
  pause: "",
  resume: "",
  dead: { takes: "count", remedy: "Filter the results in your own code." },
  retry: { takes: "id", remedy: "It retries one job immediately, with its original options." },
  remove: { takes: "id", remedy: "Call it once for each job.", isHandler: true },
  cancel: { takes: "id", remedy: "Call it once for each job.", isHandler: true },
  drain: { takes: "", remedy: "It always removes both waiting and delayed jobs." },
  setLimits: { takes: "changes", remedy: "Pass all limits in one object." },
  retryDead: { takes: "", remedy: "It retries all dead jobs. For one job, call retry(id)." },
  removeDead: { takes: "", remedy: "It removes all dead jobs. For one job, call remove(id)." },
});

/** @internal Administers a queue through a handle to its keyspace, which need not be open. */
export function queueAdmin(kv: Transactor, keyspace: QueueKeyspace): QueueAdmin {
  return new QueueAdmin(new QueueStore(kv, keyspace));
}

function checkCount(name: string, count: number, max: number): void {
  if (Number.isInteger(count) && count >= 1 && count <= max) return;
  throw invalidOption(name, count, `a whole number from 1 to ${max}`);
}

/** A failure stays in the record when the job is retried, or failed again before 0.4.0. */
function isLast({ at, failures }: Failure, { state, diedAt, note }: Segment): boolean {
  if (state === "dead") return at === diedAt;
  return state !== "completed" && failures > 0 && failures === note?.[1];
}

function toJobInfo<Data>(job: Segment): JobInfo<Data> {
  const { state, rank, first, records, note: [priority, attempts] = [0, 0] } = job;
  const { data, settings, at, failure: stored } = readRecord(records[0] as JobRecord);
  const failure = stored !== undefined && isLast(stored, job) ? stored : undefined;
  const { startedAt, progress } = state === "active" ? job : (failure ?? {});
  const error = job.error ?? failure?.error;
  const result = job.result === undefined ? undefined : readRecord(job.result);
  const finishedAt = job.diedAt ?? result?.at;
  return {
    ...{ id: settings.id ?? String(first), state, data: data as Data, priority, attempts },
    ...(at !== undefined && { addedAt: new Date(at) }),
    ...(state === "delayed" && { runAt: new Date(rank) }),
    ...(startedAt !== undefined && { startedAt: new Date(startedAt) }),
    ...(progress !== undefined && { progress: readRecord(progress).data }),
    ...(error !== undefined && { error }),
    ...(failure?.stack !== undefined && { stack: failure.stack }),
    ...(finishedAt !== undefined && { finishedAt: new Date(finishedAt) }),
    ...(result !== undefined && { result: result.data }),
  };
}
