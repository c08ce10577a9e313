/** The JSON of the queue routes. Field names are wire format. */
import type { Json } from "../types.ts";

/** The states by which jobs can be listed. A `dead` job has failed its last attempt. */
export const JOB_STATES = ["waiting", "delayed", "active", "dead", "completed"] as const;

/** One of `JOB_STATES`. */
export type JobState = (typeof JOB_STATES)[number];

/** A change to one job. */
export type JobAction = "retry" | "remove" | "cancel";

/** A queue's job counts. */
export interface QueueStatus {
  readonly waiting: number;
  readonly delayed: number;
  readonly active: number;
  readonly dead: number;
  readonly paused: boolean;
  /** Milliseconds that the oldest runnable job has waited; `null` if there is none or unknown. */
  readonly oldestWaitingAge: number | null;
  /** Absent if the queue has no limit. */
  readonly limits?: QueueLimits;
}

/** The limits on the jobs of all workers. `duration` is in milliseconds. */
export interface QueueLimits {
  readonly concurrency?: number;
  readonly rate?: { readonly max: number; readonly duration: number };
}

/** The outcomes of a queue's jobs, as totals or per second. */
export interface JobOutcomes {
  readonly completed: number;
  /** Jobs that failed permanently. */
  readonly failed: number;
  readonly failedAttempts: number;
}

/** A queue and its status. It contains no application data. */
export interface QueueView {
  readonly keyspace: string;
  /** `null` if it could not be read. */
  readonly status: QueueStatus | null;
  /** The code of the error that prevented the read. */
  readonly error: string | null;
}

/** A job. Times are in ISO 8601, and fields that do not apply to its state are omitted. */
export interface JobView<Value = Json> {
  readonly id: string;
  readonly state: JobState;
  /** The attempts that have failed. */
  readonly attempts: number;
  readonly priority?: number;
  readonly addedAt?: string;
  readonly runAt?: string;
  readonly startedAt?: string;
  readonly finishedAt?: string;
  readonly error?: string;
  /** The error with its stack and causes. */
  readonly stack?: string;
  readonly data: Value;
  readonly progress?: Value;
  readonly result?: Value;
}

/** One page of jobs. */
export interface JobsView<Job = JobView> {
  readonly jobs: readonly Job[];
  /** Selects the next page, or is `null` on the last one. */
  readonly cursor: string | null;
}

/** The result of a retry, removal or cancellation. */
export interface JobsChanged {
  readonly changed: number;
}

/** The result of draining a queue. */
export interface JobsDrained extends JobsChanged {
  /** Continues with the same jobs, or is `null` once they are gone. */
  readonly cursor: number | null;
}

/** Describes limits in a few words, or returns `undefined` if there are none. */
export function describeLimits({ concurrency, rate }: QueueLimits = {}): string | undefined {
  const parts = [
    concurrency && `${concurrency} at a time`,
    rate && `${rate.max} per ${rate.duration / 1000} s`,
  ];
  return parts.filter(Boolean).join(", ") || undefined;
}
