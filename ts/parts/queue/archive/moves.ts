/**
 * The head's side of the archive: deciding which jobs move, and applying a move.
 *
 * Every change to the archive is a transaction that includes a `Move` on the head. The move names
 * the version that its author read, so whatever the author has read since then is still true.
 */
import { inactiveBytes } from "../active-totals.ts";
import { logEnded, logGap } from "../ended-jobs.ts";
import { heapInsert, rankOf } from "../heap.ts";
import { PRIORITY_MAX } from "../job.ts";
import { customIdOf, DONE_MS, type JobRecord, keepIdOf } from "../record.ts";
import { asOf, describe, itemOf, jobsIn, type Segment, segmentBytes } from "../segment.ts";
import {
  type ArchiveState,
  entryKey,
  isFifoJob,
  KIND,
  type QueueState,
  recordOf,
  setNote,
  storedBytes,
} from "../state.ts";
import {
  add,
  awaitsDueJobs,
  barrierOf,
  cancel,
  drop,
  dropOldestId,
  freeId,
  hasNext,
  insert,
  makeReady,
  promoteDue,
  remove,
} from "../transitions.ts";
import { type InboxJob, idsOf, OUTDATED } from "./keys.ts";

/** What the archive needs next. `"waiting"` and `"delayed"` load jobs of that state. */
export type Task = "evict" | "waiting" | "delayed" | "migrate";

/** A segment without its jobs. */
export type Extent = Omit<Segment, "records"> & { readonly jobs: number };

/** The ids of completed jobs that precede the position `until`, with their completion times. */
export interface RetiredIds {
  readonly until: number;
  readonly ids: readonly (readonly [id: string, completedAt: number])[];
  /** The head's `freedIds` at that time. */
  readonly freed?: number | undefined;
}

/** What one transaction should move to the archive. */
export interface Eviction {
  readonly segments: readonly Segment[];
  readonly retired?: RetiredIds;
}

/** The head's part of a change to the archive. */
export interface Move {
  readonly type: "move";
  /** The archive's version before and after. */
  readonly from: number;
  readonly to: number;
  /** Jobs that the transaction writes to the archive. They must not have changed. */
  readonly evicted?: readonly Extent[];
  readonly retired?: RetiredIds | undefined;
  /** Segments that it deletes from the archive. */
  readonly taken?: readonly Pick<Extent, "state" | "jobs">[];
  /** Waiting and delayed jobs that enter the head. */
  readonly loaded?: readonly Segment[];
  /** The ids of the taken jobs that it removes. */
  readonly removed?: readonly string[];
  /** The numbers of the loaded jobs that it cancels. */
  readonly cancelled?: readonly number[];
  readonly added?: readonly InboxJob[];
  /** Corrections to the head's summary, and to the next job number and position of death. */
  readonly summary?: Partial<Pick<ArchiveState, "counts" | "horizon" | "hasPages" | "idsVersion">>;
  readonly floors?: Partial<ArchiveState["floors"]>;
  readonly atLeast?: { readonly next: number; readonly deadNext: number };
}

/** The limits of one move, which leave a margin to those of a transaction. */
export const MOVE_KEYS_MAX = 900;
export const MOVE_BYTES_MAX: number = 1024 * 1024;
/** Eviction starts when the inactive jobs exceed the first size, and spares the second. */
const EVICTION_BYTES = 2.5 * 1024 * 1024;
const RESIDENT_BYTES = 1024 * 1024;
/** Ids of completed jobs are evicted above this size. */
const RETIRED_BYTES = 256 * 1024;
/** Limits of a run of FIFO jobs. A lookup reads the whole run. */
const SEGMENT_BYTES = 64 * 1024;
const SEGMENT_IDS_MAX = 200;
/** Results that expire within this time stay in the head, or their expiry would spoil the move. */
const EXPIRING_MS = 1_000;
/** A task that no move has worked on for this time is reassigned. */
const ASSIGNMENT_MS = 1_000;

/** Returns the version of the next move. */
export function nextVersion(version: number): number {
  return Math.max(version + 1, Date.now() * 1000);
}

/** Gives the queue an archive. Only a transaction may do so, which proves that moves will work. */
export function createArchive(state: QueueState): void {
  state.archive ??= {
    // See `recovery.ts`: this precedes all moves since the head was saved, but follows those in a
    // backup that is restored into a new queue.
    version: Math.floor(state.addedAt) * 1000,
    idsVersion: 0,
    counts: { waiting: 0, delayed: 0, dead: 0 },
    floors: { waiting: null, delayed: null },
    horizon: 0,
    assignedUntil: 0,
    hasPages: state.next > 1,
  };
}

/** Returns the most urgent task. */
export function nextTask(state: QueueState, now: number): Task | null {
  const { archive } = state;
  if (archive === undefined) return null;
  const { waiting, delayed } = archive.floors;
  if (awaitsDueJobs(state, now)) return "delayed";
  if (waiting !== null && !hasNext(state) && waiting === barrierOf(state)) return "waiting";
  if (needsEviction(state)) return "evict";
  if (delayed !== null && rankOf(delayed) <= now) return "delayed";
  return archive.hasPages ? "migrate" : null;
}

/** Whether the head has grown enough to evict. */
export function needsEviction(state: QueueState): boolean {
  return inactiveBytes(state) > EVICTION_BYTES || state.doneBytes > RETIRED_BYTES;
}

/** Whether there is a task that no process is working on. */
export function hasOpenTask(state: QueueState, now: number): boolean {
  const { archive } = state;
  return archive !== undefined && !isAssigned(archive, now) && nextTask(state, now) !== null;
}

/** An assignment also ends if the clock has gone back, as a restore into another cluster can do. */
function isAssigned({ assignedUntil }: ArchiveState, now: number): boolean {
  return assignedUntil > now && assignedUntil <= now + ASSIGNMENT_MS;
}

/** Assigns open tasks to the calling process. Returns `undefined` if there is no archive. */
export function assignTask(state: QueueState, now: number): boolean | undefined {
  const { archive } = state;
  if (archive === undefined) return undefined;
  const hasTask = nextTask(state, now) !== null;
  if (hasTask && isAssigned(archive, now)) return false;
  archive.assignedUntil = hasTask ? now + ASSIGNMENT_MS : 0;
  return hasTask;
}

/**
 * Selects the jobs or ids that are needed last. A process that does not know `keepId` gets no
 * completed job with that option, because it would give the id the wrong TTL.
 */
export function planEviction(state: QueueState, now: number, knowsKeepId: boolean): Eviction {
  // The larger excess goes first, so that neither kind starves the other.
  if (state.doneBytes / RETIRED_BYTES > Math.max(1, inactiveBytes(state) / EVICTION_BYTES)) {
    return { segments: [], retired: oldestIds(state) };
  }
  const segments: Segment[] = [];
  let [keys, bytes] = [0, 0];
  for (const segment of coldSegments(state, now)) {
    const isCompleted = segment.state === "completed";
    if (!knowsKeepId && isCompleted && keepIdOf(segment.records[0] as JobRecord) !== DONE_MS)
      continue;
    keys += 1 + idsOf(segment).length;
    bytes += segmentBytes(segment);
    if (segments.length > 0 && (keys > MOVE_KEYS_MAX || bytes > 1.5 * MOVE_BYTES_MAX)) break;
    segments.push(segment);
  }
  return segments.length > 0 || state.doneBytes <= RETIRED_BYTES
    ? { segments }
    : { segments, retired: oldestIds(state) };
}

function oldestIds({ entries, doneFrom, doneNext, freedIds }: QueueState): RetiredIds {
  const until = Math.min(doneNext, doneFrom + MOVE_KEYS_MAX);
  const ids = new Map<string, number>();
  for (let position = doneFrom; position < until; position++) {
    const id = entries.get(entryKey(KIND.done, position)) as string;
    const known = (entries.get(id) as number | undefined) ?? 0;
    if (known < 0) ids.set(id, -known);
  }
  return { until, ids: [...ids], freed: freedIds };
}

/** Yields finished jobs, then all but the first delayed and waiting ones, from the back. */
function* coldSegments(state: QueueState, now: number): Generator<Segment> {
  const single = (job: number) => describe(state, job) as Segment;
  for (const job of jobsIn(state, "completed", now + EXPIRING_MS)) yield single(job);
  for (const job of jobsIn(state, "dead")) yield single(job);
  for (const job of afterFirst(state, jobsIn(state, "delayed"), RESIDENT_BYTES / 4).reverse()) {
    yield single(job);
  }
  const waiting = afterFirst(state, jobsIn(state, "waiting"), RESIDENT_BYTES / 2);
  const isFifo = (job: number) => !state.entries.has(entryKey(KIND.place, job));
  for (let last = waiting.pop(); last !== undefined; last = waiting.pop()) {
    if (!isFifo(last)) {
      yield single(last);
      continue;
    }
    const records: JobRecord[] = [];
    let [first, bytes, ids] = [last, 0, 0];
    for (; ; first = waiting.pop() as number) {
      const record = recordOf(state, first) as JobRecord;
      records.push(record);
      bytes += storedBytes(record);
      if (customIdOf(record) !== undefined) ids++;
      const isFull = bytes >= SEGMENT_BYTES || ids === SEGMENT_IDS_MAX;
      if (isFull || waiting.at(-1) !== first - 1 || !isFifo(first - 1)) break;
    }
    yield { state: "waiting", rank: PRIORITY_MAX, first, records: records.reverse() };
  }
}

/** Skips the jobs that stay in the head: at least one, and as many more as fit in `bytesMax`. */
function afterFirst(state: QueueState, jobs: readonly number[], bytesMax: number): number[] {
  let bytes = 0;
  const end = jobs.findIndex((job, at) => {
    bytes += storedBytes(recordOf(state, job) as JobRecord);
    return at > 0 && bytes > bytesMax;
  });
  return end < 0 ? [] : jobs.slice(end);
}

/** Applies a move. @throws `OUTDATED`, which aborts the transaction. */
export function applyMove(state: QueueState, move: Move, now: number): void {
  const { archive } = state;
  if (archive?.version !== move.from) throw new Error(OUTDATED);
  const isMaintenance = performs(move, nextTask(state, now));
  archive.version = move.to;
  Object.assign(archive, move.summary);
  for (const extent of move.evicted ?? []) evict(state, archive, extent);
  if (move.retired !== undefined) evictIds(state, archive, move.retired);
  for (const { state: kind, jobs } of move.taken ?? []) count(archive, kind, -jobs);
  Object.assign(archive.floors, move.floors);
  for (const segment of move.loaded ?? []) load(state, asOf(segment, now) as Segment);
  for (const job of move.cancelled ?? []) cancel(state, job, now);
  state.next = Math.max(state.next, move.atLeast?.next ?? 0);
  promoteDue(state, now);
  for (const { job, addedAt } of move.added ?? []) add(state, job, Math.min(addedAt, now));
  state.deadNext = Math.max(state.deadNext, move.atLeast?.deadNext ?? 0);
  for (const id of move.removed ?? []) logEnded(state, id);
  if (endsUnnamedJobs(move)) logGap(state, now);
  // Whoever performs a task continues with the next. Other moves must not extend the assignment,
  // because the assigned process may have died.
  if (nextTask(state, now) === null) archive.assignedUntil = 0;
  else if (isMaintenance && isAssigned(archive, now)) archive.assignedUntil = now + ASSIGNMENT_MS;
}

function performs({ evicted, floors, summary }: Move, task: Task | null): boolean {
  if (task === "evict") return evicted !== undefined;
  if (task === "migrate") return summary?.hasPages !== undefined;
  return task !== null && floors?.[task] !== undefined;
}

/** Whether a move ends a restore, or drops pending jobs without naming them, as a drain does. */
function endsUnnamedJobs({ atLeast, removed, taken = [], loaded = [] }: Move): boolean {
  if (atLeast !== undefined) return true;
  const pending = taken.filter(({ state }) => state === "waiting" || state === "delayed");
  const jobs = pending.reduce((sum, { jobs }) => sum + jobs, 0);
  return !removed && jobs > loaded.reduce((sum, { records }) => sum + records.length, 0);
}

function evict(state: QueueState, archive: ArchiveState, extent: Extent): void {
  const { state: kind, first, jobs, note } = extent;
  for (let job = first; job < first + jobs; job++) {
    const isSame = note ? matches(describe(state, job), extent) : isUnleased(state, job);
    if (!isSame) throw new Error(OUTDATED);
    const id = customIdOf(recordOf(state, job) as JobRecord);
    if (id !== undefined) archive.idsVersion = archive.version;
    if (note) remove(state, job);
    else drop(state, job);
    if (id !== undefined) freeId(state, id);
  }
  count(archive, kind, jobs);
  if (kind !== "waiting" && kind !== "delayed") return;
  const floor = archive.floors[kind];
  if (floor === null || itemOf(extent) < floor) archive.floors[kind] = itemOf(extent);
  if (kind === "delayed") archive.horizon = Math.min(archive.horizon, extent.rank - 1);
}

function isUnleased(state: QueueState, job: number): boolean {
  return job >= state.head && isFifoJob(state, job);
}

function matches(current: Segment | undefined, { state, rank, note }: Extent): boolean {
  return current?.state === state && current.rank === rank && `${current.note}` === `${note}`;
}

function evictIds(state: QueueState, archive: ArchiveState, retired: RetiredIds): void {
  const { until, ids, freed } = retired;
  for (const [id, completedAt] of ids) {
    const known = state.entries.get(id);
    // A missing id has expired, unless it was removed.
    const isSame = known === undefined ? freed === state.freedIds : known === -completedAt;
    if (!isSame) throw new Error(OUTDATED);
  }
  // Any other id in these rows belongs to a job that has completed since.
  const archived = new Set(ids.map(([id]) => id));
  while (state.doneFrom < Math.min(until, state.doneNext)) dropOldestId(state, archived);
  archive.idsVersion = archive.version;
}

function count({ counts }: ArchiveState, state: Segment["state"], jobs: number): void {
  if (state !== "active" && state !== "completed") counts[state] += jobs;
}

function load(state: QueueState, { state: kind, rank, first, records, note }: Segment): void {
  for (const [at, record] of records.entries()) {
    const job = first + at;
    // Only a restore over a different queue can produce the same number twice.
    if (recordOf(state, job) !== undefined) continue;
    insert(state, job, record, customIdOf(record));
    if (note === undefined && job >= state.head) continue;
    setNote(state, job, note ?? [0, 0, 0]);
    if (kind === "delayed") heapInsert(state, "later", rank, job);
    // A returning job may get a new number, which must wait until the move has used the old one.
    else if (note?.[4]) heapInsert(state, "later", note[3] as number, job);
    else makeReady(state, job);
  }
}
