/** The admin layer's access to job queues, which are implemented in a higher layer. */
import type { JobAction, JobOutcomes, JobState, QueueLimits, QueueStatus } from "./types.ts";

/** A job as the queue reports it. */
export interface StoredJob {
  readonly id: string;
  readonly state: JobState;
  readonly data: unknown;
  readonly attempts: number;
  readonly priority?: number | undefined;
  readonly addedAt?: Date | undefined;
  readonly runAt?: Date | undefined;
  readonly startedAt?: Date | undefined;
  readonly finishedAt?: Date | undefined;
  readonly error?: string | undefined;
  readonly stack?: string | undefined;
  readonly progress?: unknown;
  readonly result?: unknown;
}

/** The methods of `Queue` that operators use. */
export interface ManagedQueue {
  status(): Promise<QueueStatus>;
  totals(): Promise<JobOutcomes | undefined>;
  list(
    state: JobState,
    options: { readonly limit: number; readonly cursor?: string },
  ): Promise<{ readonly jobs: readonly StoredJob[]; readonly cursor?: string | undefined }>;
  get(id: string): Promise<StoredJob | undefined>;
  retry(id: string): Promise<boolean>;
  remove(id: string): Promise<boolean>;
  cancel(id: string): Promise<boolean>;
  /** One of the three, unless the job is no longer the one described. */
  editAsSeen(
    action: JobAction,
    id: string,
    seen: { readonly state: JobState; readonly addedAt: string | undefined },
  ): Promise<boolean>;
  drainFor(
    duration: number,
    cursor?: number,
  ): Promise<{ readonly removed: number; readonly cursor: number | null }>;
  /** Validates the changes. */
  setLimits(changes: object): Promise<QueueLimits>;
  retryDead(): Promise<number>;
  removeDead(): Promise<number>;
  pause(): Promise<void>;
  resume(): Promise<void>;
}

/** The queues of the active node's cluster. */
export interface QueueSource {
  /** The names of the keyspaces that hold a queue, sorted. Empty before `RaftKV.init`. */
  names(): readonly string[];
  /** A handle to one of them. It needs no closing. */
  open(name: string): ManagedQueue;
}
