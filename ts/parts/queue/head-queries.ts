/** Queries on the head of a queue. */
import { nextTask, planEviction, type RetiredIds, type Task } from "./archive/moves.ts";
import { turnWait } from "./archive/turn-order.ts";
import { LIST_BYTES_MAX } from "./dead-letters.ts";
import { type CancelledJobs, cancelledSince, type EndedJobs, endedSince } from "./ended-jobs.ts";
import { countUpTo, rankOf } from "./heap.ts";
import { pageNames } from "./legacy/pages.ts";
import { hasUnconfirmed, slowestStart } from "./recall.ts";
import { type JobRecord, readRecord } from "./record.ts";
import {
  asOf,
  describe,
  itemOf,
  type JobState,
  jobsIn,
  type Segment,
  segmentBytes,
  unpackSegment,
} from "./segment.ts";
import { entryKey, KIND, type QueueLimits, type QueueState } from "./state.ts";
import { find, lacksRoom } from "./transitions.ts";

/** The number of jobs in each state. */
export interface QueueCounts {
  /** Jobs that are ready to run. */
  readonly waiting: number;
  /** Jobs waiting for their delay or retry backoff. */
  readonly delayed: number;
  /** Jobs leased to a worker. */
  readonly active: number;
  /** Jobs that failed permanently. */
  readonly dead: number;
  readonly paused: boolean;
  /** Absent if the queue has no limit. */
  readonly limits?: QueueLimits;
}

/** The outcomes of a queue's jobs so far. */
export interface QueueTotals {
  readonly completed: number;
  /** Jobs that became dead. */
  readonly failed: number;
  readonly failedAttempts: number;
}

/** What a `HeadView` should include besides the state of the archive. */
export type ViewRequest =
  /** Nothing more, or the oldest waiting job. */
  | { readonly view: "archive" | "oldest" }
  /** The jobs to evict, if that is the next task or `needsRoom` makes it so. */
  | { readonly view: "task"; readonly needsRoom?: true; readonly knowsKeepId?: true }
  /** See `turnWait`, `endedSince` and `cancelledSince`. */
  | { readonly view: "cancelled"; readonly after: number }
  | { readonly view: "turn"; readonly process: string }
  | { readonly view: "ended"; readonly after: number | null }
  /** See `hasUnconfirmed` and `slowestStart`. */
  | { readonly view: "recall"; readonly token: number }
  /** One job. `"state"` omits its content. */
  | { readonly view: "job" | "state"; readonly id: string }
  /** The jobs of a state that follow a heap item. */
  | {
      readonly view: "list";
      readonly state: JobState;
      readonly after: string;
      readonly limit: number;
    };

/** The answer to a `ViewRequest`. */
export interface HeadView {
  readonly now: number;
  /** The archive's version, or `null` if there is no archive. */
  readonly version: number | null;
  readonly task: Task | null;
  /** Whether the archive may hold due jobs, or waiting ones. */
  readonly hasDueJobs: boolean;
  readonly hasArchivedWaiting: boolean;
  readonly lacksRoom: boolean;
  readonly hasObjects?: boolean | undefined;
  readonly idsVersion: number;
  readonly deadNext: number;
  /** The number of the next job. */
  readonly next?: number;
  readonly cancelled?: CancelledJobs;
  readonly hasUnconfirmed?: boolean;
  readonly slowestStart?: number;
  /** Whether due jobs in the head have yet to take their place in line. */
  readonly hasUnplacedJobs?: boolean;
  readonly hasPages: boolean;
  /** The first legacy page, if any. */
  readonly page: string | undefined;
  readonly segments: readonly Segment[];
  readonly retired?: RetiredIds;
  readonly state?: JobState | undefined;
  readonly turnWait?: number | undefined;
  readonly ended?: EndedJobs;
  readonly totals?: QueueTotals;
  /** Whether `segments` was cut short. */
  readonly hasMore?: boolean;
}

/** Bounds the counting of jobs that no worker has seen yet: due ones, and those in the inbox. */
export const COUNTED_MAX = 10_000;

/** Counts the jobs in the head and in the archive. */
export function countsOf(state: QueueState, now: number): QueueCounts {
  const { jobs, later, active, dead, isPaused } = state;
  const archived = state.archive?.counts ?? { waiting: 0, delayed: 0, dead: 0 };
  // Due jobs stay in the delayed heap until a worker requests work.
  const delayed = later - countUpTo(state, "later", now, COUNTED_MAX);
  return {
    waiting: jobs - delayed - active - dead + archived.waiting,
    delayed: delayed + archived.delayed,
    active,
    dead: dead + archived.dead,
    paused: isPaused,
    ...(state.limiter && { limits: structuredClone(state.limiter.limits) }),
  };
}

/** Answers a `ViewRequest`. */
export function viewOf(state: QueueState, request: ViewRequest, now: number): HeadView {
  const { archive, deadNext } = state;
  const delayed = archive?.floors.delayed ?? null;
  const details = detailsOf(state, request, now);
  return {
    now,
    version: archive?.version ?? null,
    task: nextTask(state, now),
    hasDueJobs: delayed !== null && rankOf(delayed) <= now,
    hasArchivedWaiting: (archive?.counts.waiting ?? 0) > 0,
    hasPages: archive?.hasPages === true,
    hasUnplacedJobs: countUpTo(state, "later", now, 1) > 0,
    lacksRoom: lacksRoom(state),
    idsVersion: archive?.idsVersion ?? 0,
    deadNext,
    next: state.next,
    page: pageNames(state, 1)[0],
    hasObjects: state.hasObjects,
    ...details,
    segments: details.segments?.map(unpackSegment) ?? [],
  };
}

function detailsOf(state: QueueState, request: ViewRequest, now: number): Partial<HeadView> {
  switch (request.view) {
    case "task": {
      const isUrgent = request.needsRoom && lacksRoom(state);
      const evicts = isUrgent || nextTask(state, now) === "evict";
      return evicts
        ? { task: "evict", ...planEviction(state, now, request.knowsKeepId === true) }
        : {};
    }
    case "archive": {
      const { completedTotal: completed = 0, failedTotal: failed = 0 } = state;
      return { totals: { completed, failed, failedAttempts: state.failedAttemptsTotal ?? 0 } };
    }
    case "turn":
      return { turnWait: state.archive && turnWait(state.archive, request.process, now) };
    case "ended":
      return { ended: endedSince(state, request.after) };
    case "cancelled":
      return { cancelled: cancelledSince(state, request.after) };
    case "recall":
      return {
        hasUnconfirmed: hasUnconfirmed(state, request.token),
        slowestStart: slowestStart(state, request.token),
      };
    case "oldest":
      return { segments: oldestWaiting(state, now) };
    case "job":
    case "state": {
      const job = asOf(describe(state, find(state, request.id) ?? 0), now);
      return { state: job?.state, segments: job && request.view === "job" ? [job] : [] };
    }
    case "list":
      return list(state, request, now);
    default:
      return {};
  }
}

function list(
  state: QueueState,
  { state: wanted, after, limit }: Extract<ViewRequest, { view: "list" }>,
  now: number,
): Partial<HeadView> {
  const segments: Segment[] = [];
  let bytes = 0;
  for (const job of jobsIn(state, wanted, now)) {
    const segment = asOf(describe(state, job), now) as Segment;
    if (itemOf(segment) <= after) continue;
    if (segments.length === limit || bytes > LIST_BYTES_MAX) return { segments, hasMore: true };
    segments.push(segment);
    bytes += segmentBytes(segment);
  }
  return { segments };
}

/** Returns when a segment's first job became runnable, unless a release before 0.3.0 accepted it. */
export function readyAt({ note, records }: Segment): number | undefined {
  return note?.[3] || readRecord(records[0] as JobRecord).at;
}

/** Returns the job that has been runnable for longest, if any. */
function oldestWaiting(state: QueueState, now: number): Segment[] {
  let oldest: Segment[] = [];
  let since = Number.POSITIVE_INFINITY;
  let hasFifoJob = false;
  for (const job of jobsIn(state, "waiting", now)) {
    const isFifo = !state.entries.has(entryKey(KIND.place, job));
    if (isFifo && hasFifoJob) continue;
    hasFifoJob ||= isFifo;
    const segment = describe(state, job) as Segment;
    const time = readyAt(segment) ?? since;
    if (time < since) [oldest, since] = [[segment], time];
  }
  return oldest;
}
