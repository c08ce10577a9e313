/** A job's options, their validation, and the form in which a new job is sent. */

import { OPTION_TIME_MAX_MS } from "../../base/limits.ts";
import {
  checkDelay,
  checkDuration,
  checkOptions,
  checkString,
  invalidOption,
} from "../../base/validation.ts";
import { checkAttempts, checkBackoff } from "./backoff.ts";
import { type Backoff, bytesOf, type JobRecord, NO_SETTINGS, toRecord } from "./record.ts";

/** Options of a job. Durations are in milliseconds. */
export interface JobOptions {
  /**
   * A custom id for deduplication: up to 200 characters, not all digits. Another job with the same
   * id is not added while this one exists, or for `keepId` after it completes.
   */
  readonly id?: string | undefined;
  /** The delay before the job can run. A negative one is 0. Default: 0. */
  readonly delay?: number | undefined;
  /** An integer, which may be negative. Higher priorities run first. Default: 0. */
  readonly priority?: number | undefined;
  /** The number of failures after which the job becomes a dead letter. Default: 3. */
  readonly attempts?: number | undefined;
  /** The delay before a retry. A number is a fixed delay. Default: exponential from one second. */
  readonly backoff?: number | Backoff | undefined;
  /** How long the completed job and its handler's result are kept. Default: `null`, not at all. */
  readonly keepResult?: number | null | undefined;
  /** How long the id stays taken after the job completes. It may be 0. Default: one hour. */
  readonly keepId?: number | undefined;
  /**
   * How long an attempt may run. After that it fails with `JobTimeoutError`, its signal aborts, and
   * the worker stops waiting for the handler. Default: `null`, no limit.
   *
   * A handler that blocks the event loop past this time and then returns still completes its job.
   */
  readonly timeout?: number | null | undefined;
}

/** The options that a queue handle gives every job that does not set them. */
export type DefaultJobOptions = Omit<JobOptions, "id">;

/** A job in an `add` command. A string record without id, delay or priority is sent bare. */
export type NewJob =
  JobRecord | readonly [record: JobRecord, id: string | null, delay: number, priority: number];

const ID_LENGTH_MAX = 200;
/** The highest priority. The lowest is its negation. */
export const PRIORITY_MAX: number = 2 ** 31 - 1;
const DEFAULTABLE = ["delay", "priority", "attempts", "backoff", "keepResult", "keepId", "timeout"];
/** The names in `JobOptions`. */
export const JOB_OPTIONS: readonly string[] = ["id", ...DEFAULTABLE];

/** Validates and encodes a job. @throws `INVALID_OPTION` or `DATA_CLONE` */
export function newJob(data: unknown, options: JobOptions | undefined): NewJob {
  if (options === undefined) return defaultJob(toRecord("data", data));
  checkOptions(options, JOB_OPTIONS);
  const {
    id,
    priority = 0,
    attempts,
    backoff,
    keepResult = null,
    keepId,
    timeout = null,
  } = options;
  const delay = checkDelay("delay", options.delay ?? 0);
  if (!Number.isInteger(priority) || Math.abs(priority) > PRIORITY_MAX) {
    const allowed = `a whole number from -${PRIORITY_MAX} to ${PRIORITY_MAX}`;
    throw invalidOption("The priority", priority, allowed);
  }
  const settings = {
    ...(id !== undefined && { id: checkId(id) }),
    ...(attempts !== undefined && { attempts: checkAttempts(attempts) }),
    ...(backoff !== undefined && { backoff: checkBackoff(backoff) }),
    ...(keepResult !== null && { keepResult: checkDuration("keepResult", keepResult) }),
    ...(keepId !== undefined && { keepId: checkDuration("keepId", keepId, 0) }),
    ...(timeout !== null && { timeout: checkTimeout(timeout) }),
  };
  const isDefault = Object.keys(settings).length === 0;
  const record = toRecord("data", data, isDefault ? NO_SETTINGS : settings);
  if (id === undefined && delay === 0 && priority === 0) return defaultJob(record);
  return [record, id ?? null, delay, priority];
}

/** Validates and copies default options. @throws `INVALID_OPTION` */
export function checkDefaults(defaults: DefaultJobOptions): DefaultJobOptions {
  checkOptions(defaults, DEFAULTABLE, "default job option");
  newJob(undefined, defaults);
  const { backoff } = defaults;
  return { ...defaults, ...(typeof backoff === "object" && { backoff: checkBackoff(backoff) }) };
}

/** Fills in the options that are missing or `undefined`. @throws `INVALID_OPTION` */
export function withDefaults(
  options: JobOptions | undefined,
  defaults: DefaultJobOptions,
): JobOptions {
  if (options === undefined) return defaults;
  checkOptions(options, JOB_OPTIONS);
  const given = Object.entries(options).filter(([, value]) => value !== undefined);
  return { ...defaults, ...Object.fromEntries(given) };
}

/** Returns a job's record, id, delay and priority. */
export function unpackJob(job: NewJob): Exclude<NewJob, JobRecord> {
  return typeof job === "string" || "settings" in job ? [job, null, 0, 0] : job;
}

function defaultJob(record: JobRecord): NewJob {
  return typeof record === "string" ? record : unpackJob(record);
}

/** Returns the total size of the jobs' records. */
export function bytesOfAll(jobs: readonly NewJob[]): number {
  return jobs.reduce((sum: number, job) => sum + bytesOf(unpackJob(job)[0]), 0);
}

/** Numeric ids are reserved for the jobs that the queue numbers itself. */
export function isNumericId(id: string): boolean {
  return /^\d+$/.test(id);
}

function checkId(id: unknown): string {
  const text = checkString("id of a job", id);
  if (text.length <= ID_LENGTH_MAX && !isNumericId(text)) return text;
  const allowed = `a non-numeric string of up to ${ID_LENGTH_MAX} characters (numbers are reserved for generated ids)`;
  throw invalidOption("The id of a job", text, allowed);
}

function checkTimeout(timeout: unknown): number {
  const isNumber = typeof timeout === "number";
  if (isNumber && timeout >= 1 && timeout <= OPTION_TIME_MAX_MS) return Math.ceil(timeout);
  const allowed = `a number of milliseconds from 1 to ${OPTION_TIME_MAX_MS}`;
  throw invalidOption("The timeout", timeout, allowed);
}
