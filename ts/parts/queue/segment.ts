/** The form in which jobs leave the head: for the archive, or as the answer to a query. */
import { deadJobs, graveOf } from "./dead-letters.ts";
import { heapFind, heapItem, heapItems, jobOf, rankOf } from "./heap.ts";
import { PRIORITY_MAX } from "./job.ts";
import { bytesOf, type JobRecord, unpackRecord } from "./record.ts";
import {
  entryKey,
  type JobNote,
  KIND,
  leasedAt,
  noteOf,
  type QueueState,
  recordOf,
  rowsOf,
  storedBytes,
  tokenOf,
} from "./state.ts";

/** The state of a job. `"completed"` applies only to jobs with `keepResult`. */
export type JobState = "waiting" | "delayed" | "active" | "dead" | "completed";

/**
 * One job, or a run of FIFO jobs with consecutive numbers. Field names are part of the data format.
 */
export interface Segment {
  readonly state: JobState;
  /**
   * With the job number, the order within the state: `PRIORITY_MAX - priority`, the due time, 0, the
   * position among the deaths, or the expiry time.
   */
  readonly rank: number;
  /** The number of the first job. */
  readonly first: number;
  readonly records: readonly JobRecord[];
  /** Absent for FIFO jobs. */
  readonly note?: JobNote;
  /** These two describe the delivery of an active job. */
  readonly startedAt?: number | undefined;
  readonly progress?: JobRecord;
  readonly error?: string;
  readonly diedAt?: number;
  readonly result?: JobRecord;
}

/** Returns a segment's sort key within its state. */
export function itemOf({ rank, first }: Pick<Segment, "rank" | "first">): string {
  return heapItem(rank, first);
}

/** Returns a segment's approximate size. */
export function segmentBytes({ records, error = "", result = "" }: Segment): number {
  const extra = Buffer.byteLength(error) + bytesOf(result);
  return records.reduce((sum: number, record) => sum + storedBytes(record), extra);
}

/** Returns the jobs of a segment from one index up to another. */
export function slice(segment: Segment, from: number, to?: number): Segment {
  return { ...segment, first: segment.first + from, records: segment.records.slice(from, to) };
}

/** Prepares a segment for leaving the head. */
export function unpackSegment(segment: Segment): Segment {
  const { records, progress, result } = segment;
  return {
    ...segment,
    records: records.map(unpackRecord),
    ...(progress !== undefined && { progress: unpackRecord(progress) }),
    ...(result !== undefined && { result: unpackRecord(result) }),
  };
}

/** Describes a job in the head. */
export function describe(state: QueueState, job: number): Segment | undefined {
  const { entries } = state;
  const record = recordOf(state, job);
  if (record === undefined) return undefined;
  const note = noteOf(state, job);
  const common = { first: job, records: [record], note };
  const token = tokenOf(state, job);
  if (token !== undefined) {
    const startedAt = leasedAt(token, Number.POSITIVE_INFINITY);
    const progress = entries.get(entryKey(KIND.progress, job)) as JobRecord | undefined;
    return { state: "active", rank: 0, ...common, startedAt, ...(progress && { progress }) };
  }
  const grave = graveOf(state, job);
  if (grave !== undefined) {
    return { state: "dead", rank: grave[0], ...common, diedAt: grave[1], error: grave[2] };
  }
  if (!entries.has(entryKey(KIND.place, job))) {
    return { state: "waiting", rank: PRIORITY_MAX, first: job, records: [record] };
  }
  const delayed = heapFind(state, "later", job);
  if (delayed !== undefined) return { state: "delayed", rank: rankOf(delayed), ...common };
  const kept = heapFind(state, "kept", job);
  if (kept === undefined) return { state: "waiting", rank: PRIORITY_MAX - note[0], ...common };
  const result = entries.get(entryKey(KIND.result, job)) as JobRecord;
  return { state: "completed", rank: rankOf(kept), ...common, result };
}

/** Accounts for the time: a due job is waiting, and an expired one is gone. */
export function asOf(segment: Segment | undefined, now: number): Segment | undefined {
  if (segment === undefined || segment.rank > now) return segment;
  if (segment.state === "completed") return undefined;
  if (segment.state !== "delayed") return segment;
  return { ...segment, state: "waiting", rank: PRIORITY_MAX - (segment.note?.[0] ?? 0) };
}

/** A job as somebody saw it, who wants to edit no other. */
export type SeenJob = readonly [job: number, state: JobState];

/** Whether a job is still the one that was seen, and in that state. */
export function isAsSeen(job: Segment | undefined, now: number, [first, state]: SeenJob): boolean {
  return job?.first === first && asOf(job, now)?.state === state;
}

/** Returns the numbers of the head's jobs of one state, in order. `now` applies as in `asOf`. */
export function jobsIn(state: QueueState, wanted: JobState, now = 0): number[] {
  switch (wanted) {
    case "waiting":
      return waitingJobs(state, now);
    case "delayed":
    case "completed": {
      const items = heapItems(state, wanted === "delayed" ? "later" : "kept");
      return items
        .filter((item) => rankOf(item) > now)
        .sort()
        .map(jobOf);
    }
    case "dead":
      return Array.from(deadJobs(state), ([, job]) => job);
    case "active":
      return rowsOf(state, KIND.token).sort(ascending);
  }
}

function waitingJobs(state: QueueState, now: number): number[] {
  const { entries } = state;
  const isFifo = (job: number) => job >= state.head && !entries.has(entryKey(KIND.note, job));
  const fifo = rowsOf(state, KIND.record).filter(isFifo);
  const due = heapItems(state, "later")
    .filter((item) => rankOf(item) <= now)
    .map((item) => heapItem(PRIORITY_MAX - noteOf(state, jobOf(item))[0], jobOf(item)));
  const others = [...heapItems(state, "ready"), ...due].sort();
  const ranked = (sign: number) =>
    others.filter((item) => Math.sign(rankOf(item) - PRIORITY_MAX) === sign).map(jobOf);
  return [...ranked(-1), ...[...fifo, ...ranked(0)].sort(ascending), ...ranked(1)];
}

function ascending(a: number, b: number): number {
  return a - b;
}
