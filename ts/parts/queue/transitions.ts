/** The state transitions of a job, from being added to being completed or removed. */

import {
  countLeased,
  countReleased,
  expiredLeases,
  inactiveBytes,
  leasableBytes,
} from "./active-totals.ts";
import { addDead, deadJobs, removeDead } from "./dead-letters.ts";
import { logCancelled, logEnded, logGap } from "./ended-jobs.ts";
import { describeFailure, JobCancelledError } from "./errors.ts";
import { heapFind, heapInsert, heapItem, heapPeek, heapRemove, jobOf, rankOf } from "./heap.ts";
import { isNumericId, type NewJob, PRIORITY_MAX, unpackJob } from "./job.ts";
import { firstPaged } from "./legacy/pages.ts";
import { storeRecord } from "./packing.ts";
import { admit, awaitsTrial, STALLS_MAX } from "./poison-jobs.ts";
import {
  bytesOf,
  customIdOf,
  DONE_MS,
  type Failure,
  type JobRecord,
  keepIdOf,
  packRecord,
  readRecord,
  stamp,
  unpackRecord,
  withFailure,
  withNumericId,
} from "./record.ts";
import {
  entryKey,
  idBytes,
  isFifoJob,
  KIND,
  leasedAt,
  noteOf,
  type QueueState,
  recordOf,
  rowsOf,
  setNote,
  storedBytes,
  tokenOf,
} from "./state.ts";

/** A completed job, with its custom id and, if it is to be kept, for how long and its result. */
export type Completion = readonly [
  job: number,
  token: number,
  id?: string | undefined,
  kept?: readonly [duration: number, result: JobRecord],
];

/** A failed attempt, with the retry delay in milliseconds, or `null` for no retry. */
export type FailedAttempt = readonly [
  job: number,
  token: number,
  error: string,
  delay: number | null,
  stack?: string,
];

/**
 * A job to requeue without counting an attempt. `isStalled`: its signal stopped its handler.
 * `delay`: its handler postponed it. A job with neither has not started.
 */
export type Return = readonly [job: number, token: number, isStalled?: boolean, delay?: number];

/** A job leased to a worker. */
export type LeasedJob = readonly [job: number, failures: number, record: JobRecord];

/** Returned by `add` instead of a job number if the id is already in use. */
export const DUPLICATE = 0;

/** Adds wait for an eviction while the head's inactive jobs exceed this size. */
const INACTIVE_BYTES_MAX = 4 * 1024 * 1024;
/** The capacity of a queue that cannot evict, because its shards do not support transactions. */
const UNARCHIVED_BYTES_MAX = 12 * 1024 * 1024;
/** Above this size, ids of completed jobs that no process has archived are dropped early. */
const DONE_BYTES_MAX = 16 * 1024 * 1024;
const STALLED_ERROR = "The processes that worked on it died, or stood still, one after the other.";
const CANCELLED_ERROR = describeFailure(new JobCancelledError());
/** The jobs that one `drain` removes. */
export const DRAINED_MAX = 10_000;
/** A drain that makes no step for this long counts as abandoned. */
const DRAIN_STEP_MS = 60_000;
/** Bounds the housekeeping done by one command. */
const STEPS_MAX = 1_000;
const LEASED_BYTES_MAX = 4 * 1024 * 1024;

/** Whether the head must shrink before it takes more jobs. */
export function lacksRoom(state: QueueState): boolean {
  return inactiveBytes(state) > (state.archive ? INACTIVE_BYTES_MAX : UNARCHIVED_BYTES_MAX);
}

/** Whether a head with an archive still has room after taking a job, so that no add waits for it. */
export function hasRoomFor(state: QueueState, job: NewJob): boolean {
  const [record, id] = unpackJob(job);
  return inactiveBytes(state) + storedBytes(record) + idBytes(id ?? "") < INACTIVE_BYTES_MAX;
}

/** Adds a job and returns its number, or `DUPLICATE` if the head knows its id. */
export function add(state: QueueState, added: NewJob, now: number): number {
  const [record, id, delay, priority] = unpackJob(added);
  if (id !== null) {
    const known = state.entries.get(id) as number | undefined;
    // A negative value is the negated completion time.
    if (known !== undefined && (known > 0 || now + known < DONE_MS)) return DUPLICATE;
  }
  const job = state.next++;
  insert(state, job, stamp(record, now), id ?? undefined);
  if (delay > 0) {
    setNote(state, job, [priority, 0, 0, now + delay]);
    heapInsert(state, "later", now + delay, job);
  } else if (priority !== 0) {
    setNote(state, job, [priority, 0, 0]);
    makeReady(state, job);
  }
  return job;
}

/** Stores a job's record and custom id. Without a note, the job is in the FIFO sequence. */
export function insert(
  state: QueueState,
  job: number,
  record: JobRecord,
  id: string | undefined,
): void {
  state.bytes += storedBytes(record);
  state.jobs++;
  storeRecord(state, entryKey(KIND.record, job), record);
  if (id === undefined) return;
  state.entries.set(id, job);
  state.bytes += idBytes(id);
}

/** Leases up to `want` jobs under one fencing token. */
export function leaseJobs(
  state: QueueState,
  want: number,
  lease: number,
  now: number,
): [token: number, jobs: LeasedJob[]] {
  const jobs: LeasedJob[] = [];
  if (want === 0 || state.isPaused) return [0, jobs];
  promoteDue(state, now);
  if (awaitsDueJobs(state, now)) return [0, jobs];
  const { entries } = state;
  // Microseconds: the count cannot outrun them, so tokens keep rising when a restore rewinds it.
  const token = Math.max(state.token + 1, Math.floor(now) * 1000);
  const bytesMax = Math.min(LEASED_BYTES_MAX, leasableBytes(state));
  let bytes = 0;
  for (let step = 0; step < want + STEPS_MAX && jobs.length < want && bytes < bytesMax; step++) {
    const job = awaitsTrial(state, now) ? undefined : dequeue(state);
    if (job === undefined) break;
    if (!admit(state, job, token, now)) continue;
    const record = entries.get(entryKey(KIND.record, job)) as JobRecord;
    entries.set(entryKey(KIND.token, job), token);
    jobs.push([job, noteOf(state, job)[1], unpackRecord(record)]);
    bytes += storedBytes(record);
  }
  if (jobs.length === 0) return [0, jobs];
  countLeased(state, token, jobs.length, bytes, now + lease);
  state.leases.set(token, [now + lease, jobs.length]);
  return [token, jobs];
}

/** Whether leasing waits for archived jobs that have become due, which may be first in line. */
export function awaitsDueJobs({ archive }: QueueState, now: number): boolean {
  if (archive === undefined || archive.floors.delayed === null) return false;
  const due = rankOf(archive.floors.delayed);
  // If more jobs are due than one load brings, leasing continues while the rest is loaded.
  return due <= now && due > archive.horizon;
}

/** Returns a lower bound on the waiting jobs outside the head. Only earlier jobs may be leased. */
export function barrierOf(state: QueueState): string | null {
  const archived = state.archive?.floors.waiting ?? null;
  const paged = firstPaged(state);
  return paged === null || (archived !== null && archived < paged) ? archived : paged;
}

/** Returns the job number at which a barrier interrupts the FIFO sequence. */
function fifoEnd(state: QueueState, barrier: string | null): number {
  if (barrier === null || rankOf(barrier) > PRIORITY_MAX) return state.next;
  return rankOf(barrier) < PRIORITY_MAX ? 0 : jobOf(barrier);
}

/** Dequeues the next job from the FIFO sequence or the ready heap. */
function dequeue(state: QueueState): number | undefined {
  const barrier = barrierOf(state);
  const end = fifoEnd(state, barrier);
  while (state.head < end && !isFifoJob(state, state.head)) state.head++;
  const hasFifoJob = state.head < end;
  const heapTop = heapPeek(state, "ready");
  if (heapTop !== undefined) {
    const bound = hasFifoJob ? heapItem(PRIORITY_MAX, state.head) : barrier;
    if (bound === null || heapTop < bound) {
      heapRemove(state, "ready");
      return jobOf(heapTop);
    }
  }
  return hasFifoJob ? state.head++ : undefined;
}

/** Whether the head might hold the next job in line. */
export function hasNext(state: QueueState): boolean {
  const { jobs, later, active, dead, paged, head } = state;
  if (jobs - later - active - dead - paged <= 0) return false;
  const barrier = barrierOf(state);
  if (barrier === null || head < fifoEnd(state, barrier)) return true;
  const heapTop = heapPeek(state, "ready");
  return heapTop !== undefined && heapTop < barrier;
}

/** Moves due jobs from the delayed heap to the ready heap. It precedes whatever joins the line. */
export function promoteDue(state: QueueState, now: number): void {
  for (let step = 0; step < STEPS_MAX; step++) {
    const due = heapPeek(state, "later");
    if (due === undefined || rankOf(due) > now) return;
    heapRemove(state, "later");
    makeReady(state, takePlace(state, jobOf(due), now));
  }
}

/**
 * Sends a returning job to the end of the line, so that it starves no other, and returns its number.
 * The head and the archive order jobs by number, so it gets the next one, and keeps its id.
 */
function takePlace(state: QueueState, job: number, now: number): number {
  const [priority, failures, stalls, due = 0, isReturning] = noteOf(state, job);
  if (!isReturning) return job;
  const { jobs, later, active, dead, archive, drained } = state;
  const others = jobs - later - active - dead - 1 + (archive?.counts.waiting ?? 0);
  const isDraining = drained !== undefined && job < drained.before && now < drained.until;
  let number = job;
  if (others > 0 && job < state.next - 1 && !isDraining) {
    const record = recordOf(state, job) as JobRecord;
    const id = customIdOf(record);
    drop(state, job);
    if (id !== undefined) freeId(state, id);
    number = state.next++;
    insert(state, number, id === undefined ? withNumericId(record, job) : record, id ?? `${job}`);
  }
  setNote(state, number, [priority, failures, stalls, due]);
  return number;
}

/** Queues a job at the position given by its priority and number. */
export function makeReady(state: QueueState, job: number): void {
  heapInsert(state, "ready", PRIORITY_MAX - noteOf(state, job)[0], job);
}

/** Completes a job. As for all outcomes, an outdated token is ignored, and the result is `false`. */
export function complete(state: QueueState, outcome: Completion, now: number): boolean {
  const [job, token, id, kept] = outcome;
  if (!release(state, job, token)) return false;
  state.completedTotal = (state.completedTotal ?? 0) + 1;
  if (kept === undefined) {
    if (id !== undefined) retireId(state, id, recordOf(state, job) as JobRecord, now, now);
    drop(state, job);
    return true;
  }
  const result = stamp(kept[1], now);
  storeRecord(state, entryKey(KIND.result, job), result);
  state.bytes += bytesOf(result);
  state.jobs--;
  heapInsert(state, "kept", now + kept[0], job);
  logEnded(state, id ?? String(job));
  return true;
}

/** Retains the id of a completed job that leaves the head, unless its time is over. */
function retireId(
  state: QueueState,
  id: string,
  record: JobRecord,
  completedAt: number,
  now: number,
): void {
  const freeAt = completedAt + keepIdOf(record);
  if (freeAt <= now) {
    freeId(state, id);
    return;
  }
  state.entries.set(id, Math.min(DONE_MS - freeAt, -1));
  state.entries.set(entryKey(KIND.done, state.doneNext++), id);
  state.bytes -= idBytes(id);
  state.doneBytes += idBytes(id);
}

/** Whether the head retains an id of a completed job. */
export function isRetired({ entries }: QueueState, id: string, now: number): boolean {
  const known = (entries.get(id) as number | undefined) ?? 0;
  return known < 0 && now + known < DONE_MS;
}

/** Frees a retained id. Its row in the `done` table is dropped in its turn. */
export function freeRetiredId(state: QueueState, id: string): void {
  state.entries.delete(id);
  state.freedIds = (state.freedIds ?? 0) + 1;
}

/** Forgets the oldest retained id, unless a newer job is using it, or `only` lacks it. */
export function dropOldestId(state: QueueState, only?: ReadonlySet<string>): void {
  const { entries } = state;
  const key = entryKey(KIND.done, state.doneFrom++);
  const id = entries.get(key) as string;
  const isCompleted = ((entries.get(id) as number | undefined) ?? 0) < 0;
  if (isCompleted && only?.has(id) !== false) entries.delete(id);
  entries.delete(key);
  state.doneBytes -= idBytes(id);
}

/** Records an active job's progress. */
export function setProgress(state: QueueState, job: number, token: number, value: JobRecord): void {
  const { entries } = state;
  if (entries.get(entryKey(KIND.token, job)) !== token) return;
  storeRecord(state, entryKey(KIND.progress, job), value);
}

/** Records a failure. Only a report with a stack rewrites the job. */
export function fail(state: QueueState, outcome: FailedAttempt, now: number): boolean {
  const [job, token, error, delay, stack] = outcome;
  const delivery = deliveryOf(state, job, now);
  if (!release(state, job, token)) return false;
  state.failedAttemptsTotal = (state.failedAttemptsTotal ?? 0) + 1;
  const [priority, failures] = noteOf(state, job);
  setNote(state, job, [priority, failures + 1, 0, now + (delay ?? 0), 1]);
  if (stack !== undefined) keepFailure(state, job, { ...delivery, error, stack }, now);
  if (delay === null) addDead(state, job, error, now);
  else schedule(state, job, delay, now);
  return true;
}

/** Requeues a job without counting an attempt. Only a postponed one loses its place. */
export function requeue(state: QueueState, outcome: Return, now: number): boolean {
  const [job, token, isStalled, delay] = outcome;
  const delivery = isStalled && deliveryOf(state, job, now);
  if (!release(state, job, token)) return false;
  const [priority, failures, stalls, due = 0] = noteOf(state, job);
  if (delay !== undefined) {
    setNote(state, job, [priority, failures, 0, now + delay, 1]);
    schedule(state, job, delay, now);
    return true;
  }
  if (isStalled) setNote(state, job, [priority, failures, stalls + 1, due]);
  if (!isStalled || stalls + 1 < STALLS_MAX) {
    makeReady(state, job);
    return true;
  }
  keepFailure(state, job, { ...delivery, error: STALLED_ERROR }, now);
  addDead(state, job, STALLED_ERROR, now);
  return true;
}

/** Queues a returning job after a delay. */
function schedule(state: QueueState, job: number, delay: number, now: number): void {
  if (delay > 0) {
    heapInsert(state, "later", now + delay, job);
    return;
  }
  promoteDue(state, now);
  makeReady(state, takePlace(state, job, now));
}

/** Returns what a failure keeps of an active job's delivery. */
function deliveryOf(
  state: QueueState,
  job: number,
  now: number,
): Pick<Failure, "startedAt" | "progress"> {
  const progress = state.entries.get(entryKey(KIND.progress, job)) as JobRecord | undefined;
  const startedAt = leasedAt(tokenOf(state, job) ?? 0, now);
  return { startedAt, progress: progress && packRecord(progress) };
}

/** Stores a failure in the record of a job that is not active, and whose note is up to date. */
function keepFailure(
  state: QueueState,
  job: number,
  details: Omit<Failure, "failures" | "at">,
  now: number,
): void {
  const before = recordOf(state, job) as JobRecord;
  const after = withFailure(before, { ...details, failures: noteOf(state, job)[1], at: now });
  state.bytes += bytesOf(after) - bytesOf(before);
  storeRecord(state, entryKey(KIND.record, job), after);
}

/** Removes a job from its lease. Returns `false` if the token does not match. */
function release(state: QueueState, job: number, token: number): boolean {
  const { entries, leases } = state;
  const key = entryKey(KIND.token, job);
  if (entries.get(key) !== token) return false;
  entries.delete(key);
  entries.delete(entryKey(KIND.progress, job));
  countReleased(state, storedBytes(entries.get(entryKey(KIND.record, job)) as JobRecord));
  const [until, jobs, isConfirmed] = leases.get(token) ?? [0, 0];
  if (jobs > 1) leases.set(token, isConfirmed ? [until, jobs - 1, true] : [until, jobs - 1]);
  else leases.delete(token);
  return true;
}

/** Extends leases and returns the tokens of those that no longer exist. */
export function renew(state: QueueState, tokens: readonly number[], until: number): number[] {
  const { leases } = state;
  return tokens.filter((token) => {
    const lease = leases.get(token);
    if (lease !== undefined)
      leases.set(token, lease[2] ? [until, lease[1], true] : [until, lease[1]]);
    return lease === undefined;
  });
}

/** Deletes expired results and deduplication ids. */
export function expireCompleted(state: QueueState, now: number): void {
  const { entries } = state;
  for (let step = 0; step < STEPS_MAX && state.kept; step++) {
    const item = heapPeek(state, "kept") as string;
    if (rankOf(item) > now) break;
    const job = jobOf(item);
    const record = recordOf(state, job) as JobRecord;
    const id = customIdOf(record);
    const { at } = readRecord(entries.get(entryKey(KIND.result, job)) as JobRecord);
    detach(state, job);
    if (id !== undefined) retireId(state, id, record, at as number, now);
  }
  for (let step = 0; step < STEPS_MAX && state.doneFrom < state.doneNext; step++) {
    const id = entries.get(entryKey(KIND.done, state.doneFrom)) as string;
    if (state.doneBytes <= DONE_BYTES_MAX && isRetired(state, id, now)) break;
    dropOldestId(state);
  }
}

/** Requeues the jobs of expired leases. */
export function expireLeases(state: QueueState, now: number): void {
  const expired = expiredLeases(state, now);
  if (expired.size === 0) return;
  for (const job of rowsOf(state, KIND.token)) {
    const token = tokenOf(state, job) as number;
    if (expired.has(token)) requeue(state, [job, token, true], now);
  }
}

/** Makes a waiting, delayed or active job dead. Returns `false` if it is in another state. */
export function cancel(state: QueueState, job: number, now: number): boolean {
  if (hasFinished(state, job)) return false;
  const token = tokenOf(state, job);
  // A job that waits for a retry keeps the details of the attempt that failed.
  const details = token === undefined ? lastFailure(state, job) : deliveryOf(state, job, now);
  if (token === undefined) unqueue(state, job);
  else {
    release(state, job, token);
    logCancelled(state, job, token);
  }
  const [priority, failures] = noteOf(state, job);
  setNote(state, job, [priority, failures, 0, now]);
  keepFailure(state, job, { ...details, error: CANCELLED_ERROR }, now);
  addDead(state, job, CANCELLED_ERROR, now);
  return true;
}

function lastFailure(state: QueueState, job: number): Failure | undefined {
  const { failure } = readRecord(recordOf(state, job) as JobRecord);
  return failure?.failures === noteOf(state, job)[1] ? failure : undefined;
}

function hasFinished(state: QueueState, job: number): boolean {
  return state.entries.has(entryKey(KIND.grave, job)) || heapFind(state, "kept", job) !== undefined;
}

/** Keeps the existing jobs from getting new numbers, by which they would escape a drain. */
export function startDrain(state: QueueState, now: number): void {
  const token = state.drained?.token ?? 0;
  state.drained = { before: state.next, token, uncounted: 0, until: now + DRAIN_STEP_MS };
}

/**
 * Removes up to `DRAINED_MAX` waiting and delayed jobs with numbers below `before`, and returns how
 * many, with the returned ones that it has removed since. `isLast` says that the archive has no such jobs.
 */
export function drain(state: QueueState, before: number, isLast: boolean, now: number): number {
  let count = 0;
  const hasPending = state.jobs > state.active + state.dead;
  for (const job of hasPending ? rowsOf(state, KIND.record) : []) {
    if (job < before && !hasFinished(state, job) && remove(state, job)) count++;
    if (count === DRAINED_MAX) break;
  }
  if (count > 0) logGap(state, now);
  // Otherwise the next lease would step over every removed job.
  if (isLast && count < DRAINED_MAX && state.stop === 0) {
    state.head = Math.max(state.head, Math.min(before, state.next));
  }
  const { drained = { before: 0, uncounted: 0 } } = state;
  // A drain with a higher bound may still be running.
  const isOver = isLast && count < DRAINED_MAX && before >= drained.before;
  const until = isOver ? 0 : now + DRAIN_STEP_MS;
  state.drained = {
    before: Math.max(before, drained.before),
    token: state.token,
    uncounted: 0,
    until,
  };
  return count + drained.uncounted;
}

/** Requeues a dead job. Returns `false` if the job is not dead. */
export function retry(state: QueueState, job: number, now: number): boolean {
  if (!removeDead(state, job)) return false;
  setNote(state, job, [noteOf(state, job)[0], 0, 0, now, 1]);
  schedule(state, job, 0, now);
  return true;
}

/** Retries or removes some of the jobs that died before a position. Returns their number. */
export function clearDead(
  state: QueueState,
  action: "retry" | "remove",
  before: number,
  now: number,
): number {
  let count = 0;
  for (const [position, job] of deadJobs(state)) {
    if (position >= before || count === STEPS_MAX) break;
    if (action === "retry") retry(state, job, now);
    else remove(state, job);
    count++;
  }
  return count;
}

/** Removes a job and frees its id. Returns `false` if the job is active. */
export function remove(state: QueueState, job: number): boolean {
  if (state.entries.has(entryKey(KIND.token, job))) return false;
  const id = customIdOf(recordOf(state, job) as JobRecord);
  detach(state, job);
  if (id !== undefined) freeId(state, id);
  return true;
}

/** Deletes an inactive job from every table except that of the ids. */
function detach(state: QueueState, job: number): void {
  if (heapRemove(state, "kept", job)) {
    const key = entryKey(KIND.result, job);
    state.bytes -= bytesOf(state.entries.get(key) as JobRecord);
    state.entries.delete(key);
    // Completed jobs are not counted, so this cancels the decrement in `drop`.
    state.jobs++;
  } else if (!removeDead(state, job)) unqueue(state, job);
  drop(state, job);
}

/** Takes a waiting or delayed job out of its heap, if it is in one. */
function unqueue(state: QueueState, job: number): void {
  if (!heapRemove(state, "later", job)) heapRemove(state, "ready", job);
}

/** Makes a custom id available again. */
export function freeId(state: QueueState, id: string): void {
  if (state.entries.delete(id)) state.bytes -= idBytes(id);
}

/** Finds a job in the head: by its custom id or, if it has none, its number. */
export function find(state: QueueState, id: string): number | undefined {
  const known = state.entries.get(id) as number | undefined;
  const job = known ?? (isNumericId(id) ? Number(id) : 0);
  const record = recordOf(state, job);
  if (record === undefined) return undefined;
  return known !== undefined || customIdOf(record) === undefined ? job : undefined;
}

/** Deletes a job's record and note. */
export function drop(state: QueueState, job: number): void {
  const { entries } = state;
  const key = entryKey(KIND.record, job);
  state.bytes -= storedBytes(entries.get(key) as JobRecord);
  state.jobs--;
  entries.delete(key);
  entries.delete(entryKey(KIND.note, job));
}
