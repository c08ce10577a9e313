/**
 * The layout of a queue's head: the one value that orders and leases its jobs. Jobs that are not
 * needed soon move to the archive (`archive/`). Field names and `KIND` values are part of the data
 * format.
 */
import { bytesOf, type JobRecord } from "./record.ts";

/** The tables that share `QueueState.entries`, each indexed by job number or position. */
export const KIND = {
  /** The job's data and settings. */
  record: 0,
  /** The lease token of an active job. */
  token: 1,
  /** The job's `JobNote`. Absent until it has a delay, priority, failure or stall. */
  note: 2,
  /** The job's position in its heap. */
  place: 3,
  /** The heap of ready jobs, by priority. */
  ready: 4,
  /** The heap of delayed jobs, by due time. */
  later: 5,
  /** Dead jobs in the order in which they died. */
  dead: 6,
  /** A dead job's position in `dead`, time of death and error. */
  grave: 7,
  /** Custom ids of completed jobs, in completion order. */
  done: 8,
  /** Legacy pages in order, each as its first job number and its name. */
  page: 9,
  /** Tombstones of jobs removed while paged out. */
  gone: 10,
  /** Filler entries; see `pad`. */
  padding: 11,
  /** The progress of an active job. */
  progress: 12,
  /** The result of a completed job, stamped with its completion time. */
  result: 13,
  /** The heap of completed jobs, by the time at which they are deleted. */
  kept: 14,
  /** The rings of `ended-jobs.ts`. */
  ended: 15,
} as const;

/**
 * A string key is a custom id. It maps to the job's number or its negated completion time. With
 * `keepId` that time is shifted, so that the id is free `DONE_MS` after it under every release.
 */
export type Entries = Map<number | string, number | string | JobRecord>;

const KINDS = 16;

/** Returns the key of a row in one of the `KIND` tables. */
export function entryKey(kind: number, number: number): number {
  return number * KINDS + kind;
}

/** The inverse of `entryKey`. Returns `undefined` for a key of another kind. */
export function entryNumber(kind: number, key: number | string): number | undefined {
  return typeof key === "number" && key % KINDS === kind ? (key - kind) / KINDS : undefined;
}

/**
 * The expiry time of jobs leased by one command, how many of them are still active, and whether
 * those are known to have started.
 */
export type Lease = readonly [until: number, jobs: number, isConfirmed?: true];

/** An edit that applies to an active job if its worker returns it; see `recall.ts`. */
export interface RecalledEdit {
  readonly action: "remove" | "cancel";
  readonly id: string;
  readonly job: number;
  readonly token: number;
  readonly at: number;
  isApplied: boolean;
}

/** The latest drain, which also covers prefetched jobs. */
export interface LatestDrain {
  /** It removes the jobs below this number that return from a lease up to this token. */
  before: number;
  token: number;
  /** How many of those it has yet to report. */
  uncounted: number;
  /** Until this time its jobs keep their numbers, by which it finds them. */
  until: number;
}

/** Cached totals of the active jobs; see `active-totals.ts`. */
export interface ActiveTotals {
  /** The queue's `token` and `active` when the totals were last updated. */
  readonly token: number;
  readonly active: number;
  /** The approximate size of the active jobs. */
  readonly bytes: number;
  /** A lower bound on the earliest lease expiry. */
  readonly until: number;
}

/** Limits on a queue's jobs, across all of its workers. */
export interface QueueLimits {
  /** The number of jobs that may be active at a time. */
  readonly concurrency?: number;
  /** At most `max` attempts start within any `duration` milliseconds. */
  readonly rate?: { readonly max: number; readonly duration: number };
}

/** A queue's limits and their use; see `limits.ts`. */
export interface Limiter {
  limits: QueueLimits;
  /** The leases that count against the rate, oldest first, merged into short periods. */
  starts: (readonly [first: number, last: number, jobs: number])[];
  /** The workers that a limit holds back, in FIFO order. */
  waiters: string[];
  /** When one of them last got jobs, and since when there has been room for the first. */
  servedAt: number;
  offeredAt: number | null;
  /** The time of the last request. */
  at: number;
}

/** The head's summary of the archive. */
export interface ArchiveState {
  /** Increases with every move. It follows the clock, so a restore does not cause its reuse. */
  version: number;
  /** The version that last added a custom id, or 0. */
  idsVersion: number;
  /** The numbers of archived jobs. Completed ones expire by TTL and are not counted. */
  counts: { waiting: number; delayed: number; dead: number };
  /** Lower bounds on the archived jobs, as heap items, or `null` if there are none. */
  floors: { waiting: string | null; delayed: string | null };
  /** The latest due time that a load of delayed jobs has asked for. */
  horizon: number;
  /** Until this time, maintenance is assigned to some process. */
  assignedUntil: number;
  /** The processes that want a turn, and when the first got it; see `turn-order.ts`. */
  turns?: readonly (readonly [process: string, duration: number])[];
  turnSince?: number;
  /** Whether keys of the legacy layout may remain. */
  hasPages: boolean;
}

/**
 * A queue's head: counters, and one `Map` for everything that grows. Times are Unix
 * milliseconds.
 *
 * A large `Map` is chunked, so a command writes only the entries it touches. That applies to the
 * Maps that are large when the value is first chunked. A single `Map` always qualifies, whichever
 * kind of job fills the queue first.
 */
export interface QueueState {
  readonly entries: Entries;
  /** The start time of the last restore that `skipMissing` gave up on. */
  skippedRestore?: number;
  /** Running totals for monitoring. They count from the upgrade to 0.4.0. */
  completedTotal?: number;
  failedTotal?: number;
  failedAttemptsTotal?: number;
  /** The number of the next job. */
  next: number;
  /**
   * The start of the FIFO sequence. Jobs without a note run in number order from here, so jobs
   * without a delay or priority need no index entries.
   */
  head: number;
  /** The sizes of the ready and delayed heaps. */
  ready: number;
  later: number;
  /** The size of the heap of completed jobs. */
  kept?: number;
  /** Absent until a process has opened the queue and enabled listing. */
  archive?: ArchiveState;
  /** The numbers of all, active and dead jobs, without archived and completed ones. */
  jobs: number;
  active: number;
  dead: number;
  /** The half-open position ranges of the `dead` and `done` tables. */
  deadFrom: number;
  deadNext: number;
  doneFrom: number;
  doneNext: number;
  /** The approximate sizes of the jobs and of the retained ids of completed jobs. */
  bytes: number;
  doneBytes: number;
  /**
   * Job numbers from `stop` up to `stopEnd` are paged out, `paged` jobs in total. `stop` is 0 if
   * there are no pages.
   */
  stop: number;
  stopEnd: number;
  paged: number;
  pageFrom: number;
  pageNext: number;
  /** The last fencing token issued. */
  token: number;
  readonly leases: Map<number, Lease>;
  tally?: ActiveTotals;
  /** The last suspected poison job that was leased; see `poison-jobs.ts`. */
  trial?: { readonly job: number; readonly token: number; readonly since: number };
  /** The next position in the `ended` ring, and the state that it reflects. */
  endedNext?: number;
  endedSeen?: number;
  /** The next position in the ring of cancelled deliveries. */
  cancelledNext?: number;
  /** The token up to which leases have been recalled. */
  recalled?: number;
  recalledEdits?: RecalledEdit[];
  /** The milliseconds that a recall waits for each lease of a worker on a slow link. */
  slowLeases?: (readonly [token: number, startsWithin: number])[];
  drained?: LatestDrain;
  /** How many ids of completed jobs have been removed. */
  freedIds?: number;
  limiter?: Limiter | undefined;
  /** Whether some records are objects, and whether new ones are packed; see `packing.ts`. */
  hasObjects?: boolean;
  isPacking?: true;
  isPaused: boolean;
  /** An add was rejected, and its retry takes precedence. */
  isFull: boolean;
  addedAt: number;
}

/**
 * A job's scheduling metadata. `stalls` counts consecutive lease expiries. `due` is the end of its
 * last delay. `isReturning` says that the job has yet to take a new place in line, at that time.
 */
export type JobNote = readonly [
  priority: number,
  failures: number,
  stalls: number,
  due?: number,
  isReturning?: 1,
];

const NO_NOTE: JobNote = [0, 0, 0];

/** Reads a job's note, which defaults to zeros. */
export function noteOf({ entries }: QueueState, job: number): JobNote {
  const note = entries.get(entryKey(KIND.note, job)) as string | undefined;
  return note === undefined ? NO_NOTE : (note.split(" ").map(Number) as unknown as JobNote);
}

/** Stores a job's note, which excludes the job from the FIFO sequence. */
export function setNote({ entries }: QueueState, job: number, note: JobNote): void {
  entries.set(entryKey(KIND.note, job), note.join(" "));
}

/** Returns the record of a job in the head. */
export function recordOf({ entries }: QueueState, job: number): JobRecord | undefined {
  return entries.get(entryKey(KIND.record, job)) as JobRecord | undefined;
}

/** Returns the token of an active job. */
export function tokenOf({ entries }: QueueState, job: number): number | undefined {
  return entries.get(entryKey(KIND.token, job)) as number | undefined;
}

/** Returns the row numbers of one of the head's tables, unsorted. It scans all entries. */
export function rowsOf({ entries }: QueueState, kind: number): number[] {
  const rows: number[] = [];
  for (const key of entries.keys()) {
    const row = entryNumber(kind, key);
    if (row !== undefined) rows.push(row);
  }
  return rows;
}

/** Whether a job that was never leased is in the FIFO sequence. */
export function isFifoJob({ entries }: QueueState, job: number): boolean {
  return entries.has(entryKey(KIND.record, job)) && !entries.has(entryKey(KIND.note, job));
}

/** Returns when a token was issued, unless it is a counter of the earliest layout. */
export function leasedAt(token: number, now: number): number | undefined {
  return token < CLOCK_TOKEN_MIN ? undefined : Math.min(Math.floor(token / 1000), now);
}

const CLOCK_TOKEN_MIN = 2 ** 40;

/** Returns an id's approximate stored size. It occupies up to two entries. */
export function idBytes(id: string): number {
  return 2 * Buffer.byteLength(id) + 30;
}

/** The overhead per job, in any state. */
const JOB_BYTES = 100;

/** Returns a job's approximate stored size. */
export function storedBytes(record: JobRecord): number {
  return bytesOf(record) + JOB_BYTES;
}

/** A `Map` of fewer entries is written whole with each command. */
const ENTRIES_MIN = 64;
/** From this size on, rewriting the `Map` costs more than padding it. */
const PADDED_BYTES = 16 * 1024;

/** Permanently pads a queue of a few large jobs so that its `Map` is chunked. */
export function pad({ entries, bytes }: QueueState): void {
  if (entries.size >= ENTRIES_MIN || bytes < PADDED_BYTES) return;
  for (let index = 0; index < ENTRIES_MIN; index++) entries.set(entryKey(KIND.padding, index), 0);
}

/** A queue without jobs. */
export function emptyQueue(now: number): QueueState {
  return {
    entries: new Map(),
    next: 1,
    head: 1,
    ready: 0,
    later: 0,
    jobs: 0,
    active: 0,
    dead: 0,
    deadFrom: 1,
    deadNext: 1,
    doneFrom: 1,
    doneNext: 1,
    bytes: 0,
    doneBytes: 0,
    stop: 0,
    stopEnd: 0,
    paged: 0,
    pageFrom: 1,
    pageNext: 1,
    token: 0,
    leases: new Map(),
    isPaused: false,
    isFull: false,
    addedAt: now,
  };
}
