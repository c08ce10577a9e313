/**
 * The head's side of the legacy layout, which a queue uses while older nodes are in the cluster: a
 * long FIFO backlog is moved to separate keys, called pages, without transactions.
 *
 * The pages cover one contiguous range of job numbers. A page is written before the head drops its
 * jobs and deleted only after the head has them again, so the process moving it may crash at any
 * point. Once the queue has an archive, no page is written and the existing ones are migrated.
 */

import { activeBytes } from "../active-totals.ts";
import { heapItem } from "../heap.ts";
import { type JobRecord, PRIORITY_MAX } from "../job.ts";
import { storeRecord } from "../packing.ts";
import { entryKey, isFifoJob, KIND, type QueueState, storedBytes } from "../state.ts";

/** A page's jobs, in number order. */
export type Page = readonly (readonly [job: number, record: JobRecord])[];

/** The value stored under a page's key. */
export interface WrittenPage {
  readonly writtenAt: number;
  readonly jobs: Page;
}

/** A candidate page. */
export interface NewPage {
  /** The half-open range of job numbers. */
  readonly from: number;
  readonly to: number;
  /** `QueueState.removals` when the page was read. The page is invalid if that has changed. */
  readonly removals: number;
  readonly jobs: Page;
}

/** Candidate pages to write together. Older releases ignore `more`. */
export interface NewPages extends NewPage {
  readonly more?: readonly NewPage[];
}

/** Paging work assigned to a worker. */
export interface PageTask {
  /** The page to load. */
  readonly page: string | null;
  /** Further pages to load after it. */
  readonly more?: readonly string[];
  /** The page does not fit. `"relieve"`: page other jobs out. `"warn"`: none can be, so warn. */
  readonly noRoom?: "relieve" | "warn";
}

/** Jobs are accepted up to this size, so that older releases can back the value up. */
export const BYTES_MAX: number = 12 * 1024 * 1024;
/**
 * Above this size no page is loaded. It exceeds `BYTES_MAX`, so adding alone cannot stall a queue.
 */
const OVERFULL_BYTES = BYTES_MAX + 256 * 1024;
/** Above this size jobs are paged out. */
const LARGE_BYTES = 6 * 1024 * 1024;
/** Bytes of waiting jobs that are not paged out. Reduced when many jobs are active. */
const RESIDENT_BYTES = 3 * 1024 * 1024;
const PAGE_BYTES = 512 * 1024;
const PAGE_BYTES_MIN = 64 * 1024;
/** Pages move in batches of about this many jobs, so that large jobs share commits too. */
const BATCH_JOBS = 2_500;
/** Older pages are not accepted, because older releases delete unreferenced pages by age. */
const PAGE_AGE_MS_MAX = 600_000;
/** The first page is prefetched when the head is within this many job numbers of it. */
const PREFETCH_DISTANCE = 5_000;
/** If a worker has not loaded its page in this time, the task is reassigned. */
const LOAD_TIMEOUT_MS = 1_000;

/** Whether jobs should be paged out. */
export function isLarge({ archive, bytes }: QueueState): boolean {
  return archive === undefined && bytes > LARGE_BYTES;
}

/** Whether the queue is too large to load a page. */
export function isOverfull({ archive, bytes }: QueueState): boolean {
  return archive === undefined && bytes > OVERFULL_BYTES;
}

/** Returns the heap item that precedes all paged-out jobs, or `null` if there are none. */
export function firstPaged({ stop }: QueueState): string | null {
  return stop === 0 ? null : heapItem(PRIORITY_MAX, stop);
}

/** Returns the next pages to write, or `null` if too few jobs qualify. */
export function nextPages(state: QueueState): NewPages | null {
  const { archive, head, stop, stopEnd, removals } = state;
  if (archive !== undefined) return null;
  const start = stop > 0 ? stopEnd : collectJobs(state, head, residentBytes(state)).to;
  const pages: NewPage[] = [];
  let left = Math.min(RESIDENT_BYTES, state.bytes - LARGE_BYTES);
  let from = start;
  do {
    const { to, bytes, jobs } = collectJobs(state, from, PAGE_BYTES);
    if (bytes < PAGE_BYTES_MIN) break;
    pages.push({ from, to, removals, jobs });
    left -= bytes;
    from = to;
  } while (left > 0 && from - start < BATCH_JOBS);
  const [first, ...more] = pages;
  return first === undefined ? null : { ...first, more };
}

function residentBytes(state: QueueState): number {
  return Math.min(RESIDENT_BYTES, PAGE_BYTES + Math.max(0, LARGE_BYTES - activeBytes(state)));
}

/** Collects FIFO jobs, starting at `from`, until they reach `bytesMax`. */
function collectJobs(state: QueueState, from: number, bytesMax: number) {
  const jobs: (readonly [number, JobRecord])[] = [];
  let to = from;
  let bytes = 0;
  for (; to < state.next && bytes < bytesMax; to++) {
    if (!isFifoJob(state, to)) continue;
    const record = state.entries.get(entryKey(KIND.record, to)) as JobRecord;
    bytes += storedBytes(record);
    jobs.push([to, record]);
  }
  return { to, bytes, jobs };
}

/** Drops the jobs of a page written `age` milliseconds ago. Returns `false` if it is outdated. */
export function pageOut(
  state: QueueState,
  name: string,
  { from, to, removals }: Omit<NewPage, "jobs">,
  age: number,
): boolean {
  const { entries, stop, stopEnd, head } = state;
  if (age > PAGE_AGE_MS_MAX || state.archive !== undefined) return false;
  if (removals !== state.removals || (stop > 0 ? from !== stopEnd : from < head)) return false;
  for (let job = from; job < to; job++) {
    if (!isFifoJob(state, job)) continue;
    const key = entryKey(KIND.record, job);
    state.bytes -= storedBytes(entries.get(key) as JobRecord);
    state.paged++;
    entries.delete(key);
  }
  entries.set(entryKey(KIND.page, state.pageNext++), `${from} ${name}`);
  if (stop === 0) state.stop = from;
  state.stopEnd = to;
  return true;
}

/** Whether a worker should be asked to load the first page. */
export function needsPage(state: QueueState, now: number): boolean {
  const { stop, head, bringingUntil, crowdedUntil = 0 } = state;
  if (stop === 0 || state.archive !== undefined || bringingUntil > now) return false;
  if (isOverfull(state) && crowdedUntil > now) return false;
  return head === stop || (stop - head <= PREFETCH_DISTANCE && !isLarge(state));
}

/** Assigns any due paging work to the calling worker alone. */
export function pageTask(state: QueueState, now: number): PageTask {
  if (!needsPage(state, now)) return { page: null };
  if (isOverfull(state)) {
    state.crowdedUntil = now + LOAD_TIMEOUT_MS;
    if (nextPages(state) !== null) return { page: null, noRoom: "relieve" };
    // Active jobs may still free enough space.
    const isHalted = state.bytes - activeBytes(state) > OVERFULL_BYTES;
    return isHalted ? { page: null, noRoom: "warn" } : { page: null };
  }
  state.bringingUntil = now + LOAD_TIMEOUT_MS;
  return { page: nameOf(state, state.pageFrom), more: morePages(state) };
}

/** Returns the pages after the first that fit and will be needed soon. */
function morePages(state: QueueState): string[] {
  const { head, stop, bytes, pageFrom, pageNext } = state;
  // Loaded jobs stay, so leave most of the space for new jobs and for oversized pages.
  const freeBytes = Math.min(
    residentBytes(state),
    head === stop ? (BYTES_MAX - bytes) / 3 : LARGE_BYTES - bytes,
  );
  const end = Math.min(pageNext, pageFrom + Math.floor(freeBytes / PAGE_BYTES));
  const names: string[] = [];
  for (let index = pageFrom + 1; index < end; index++) {
    if (startOf(state, index) - stop >= BATCH_JOBS) break;
    names.push(nameOf(state, index) as string);
  }
  return names;
}

/** Restores the first page's jobs. Returns `false` if it is no longer first or does not fit. */
export function pageIn(state: QueueState, name: string, page: Page): boolean {
  const { entries } = state;
  if (nameOf(state, state.pageFrom) !== name || isOverfull(state)) return false;
  for (const [job, record] of page) {
    if (entries.delete(entryKey(KIND.gone, job))) continue;
    storeRecord(state, entryKey(KIND.record, job), record);
    state.bytes += storedBytes(record);
    state.paged--;
  }
  entries.delete(entryKey(KIND.page, state.pageFrom++));
  state.bringingUntil = 0;
  const wasLast = state.pageFrom === state.pageNext;
  state.stop = wasLast ? 0 : startOf(state, state.pageFrom);
  if (wasLast) {
    // Any remainder is the number of jobs lost with skipped pages.
    state.jobs -= state.paged;
    state.paged = 0;
  }
  return true;
}

/** Returns the page whose range contains a job number. */
export function pageOf(state: QueueState, job: number): string | null {
  if (state.stop === 0 || job < state.stop || job >= state.stopEnd) return null;
  let index = state.pageNext - 1;
  while (startOf(state, index) > job) index--;
  return nameOf(state, index);
}

/** Removes a paged-out job and returns whether it existed, or `null` if it has moved. */
export function removeFromPage(state: QueueState, name: string, job: number): boolean | null {
  const { entries } = state;
  if (pageOf(state, job) !== name) return null;
  const key = entryKey(KIND.gone, job);
  if (entries.has(key)) return false;
  entries.set(key, 1);
  state.paged--;
  state.jobs--;
  // Another process may be writing a page of the same jobs.
  state.removals++;
  return true;
}

/** The names of the first pages. */
export function pageNames(state: QueueState, count = Number.POSITIVE_INFINITY): string[] {
  const names: string[] = [];
  for (let index = state.pageFrom; index < state.pageNext && names.length < count; index++) {
    names.push(nameOf(state, index) as string);
  }
  return names;
}

function startOf({ entries }: QueueState, index: number): number {
  return Number.parseInt(entries.get(entryKey(KIND.page, index)) as string, 10);
}

function nameOf({ entries }: QueueState, index: number): string | null {
  const page = entries.get(entryKey(KIND.page, index)) as string | undefined;
  return page === undefined ? null : page.slice(page.indexOf(" ") + 1);
}
