/**
 * Jobs that wait behind very many others: they are kept under keys of their own, as pages. So the value of
 * the queue stays small, however many jobs wait.
 *
 * Only jobs come there that wait by their numbers alone. All pages together are one stretch of numbers. What
 * waits before that is given first, and what is added comes behind it. A page is written before the queue
 * lets go of its jobs, and read before it takes them back: whoever does that may die at any moment.
 *
 * Jobs that fail stay in the value. While they fill it no page is brought back, and the queue halts.
 */
import { at, BYTES_MAX, isPlain, KIND, type QueueState, weightOf } from "./queue-entries.ts";
import type { JobRecord } from "./queue-job.ts";
import { activeBytes } from "./queue-tally.ts";

/** The jobs of a page, by their numbers. */
export type Page = readonly (readonly [job: number, record: JobRecord])[];

/** A page as it is kept, with when it was written. */
export interface WrittenPage {
  readonly writtenAt: number;
  readonly jobs: Page;
}

/** A page that could be written. */
export interface NewPage {
  /** Its stretch of numbers, without `to`. */
  readonly from: number;
  readonly to: number;
  /** What the queue had as this by then: after another one the page is worth nothing. */
  readonly removals: number;
  readonly jobs: Page;
}

/** The first of the pages that could be written together. Earlier releases know of no others. */
export interface NewPages extends NewPage {
  readonly more?: readonly NewPage[];
}

/** What a process is to do about the first page. */
export interface PageTask {
  /** It is to bring this one back. */
  readonly page: string | null;
  /** And these behind it. */
  readonly more?: readonly string[];
  /** There is no room for that: it is to write other jobs into pages, or there are none and it is to warn. */
  readonly noRoom?: "relieve" | "warn";
}

/** Beyond so many bytes no page is brought back: adding alone never halts a queue. */
const CROWDED_BYTES = BYTES_MAX + 256 * 1024;
/** From so many bytes on a queue is relieved of jobs. */
const LARGE_BYTES = 6 * 1024 * 1024;
/** So many bytes of jobs stay at hand for those who work on them; fewer if these have many. */
const KEPT_BYTES = 3 * 1024 * 1024;
const PAGE_BYTES = 512 * 1024;
const PAGE_BYTES_MIN = 64 * 1024;
/** Further pages move with the first while they have fewer jobs than this, or few large ones would wait for each commit. */
const TOGETHER_JOBS = 2_500;
/** A page that a queue has not heard of by then it never takes: earlier releases remove such pages by age. */
const RELEASE_MS_MAX = 600_000;
/** When so many numbers are left before the pages, the first one is to be brought back. */
const NEAR = 5_000;
/** If somebody does not bring it so soon, another one is to. */
const BRINGS_MS = 1_000;

/** Whether a queue is to be relieved. */
export function isLarge({ bytes }: QueueState): boolean {
  return bytes > LARGE_BYTES;
}

/** Whether a queue has no room for a page. */
export function isCrowded({ bytes }: QueueState): boolean {
  return bytes > CROWDED_BYTES;
}

/** The jobs of which a queue can be relieved next; `null`: it has none that are worth it. */
export function nextPages(state: QueueState): NewPages | null {
  const { head, stop, stopEnd, removals } = state;
  const start = stop > 0 ? stopEnd : stretch(state, head, keptBytes(state)).to;
  const pages: NewPage[] = [];
  let left = Math.min(KEPT_BYTES, state.bytes - LARGE_BYTES);
  let from = start;
  do {
    const { to, bytes, jobs } = stretch(state, from, PAGE_BYTES);
    if (bytes < PAGE_BYTES_MIN) break;
    pages.push({ from, to, removals, jobs });
    left -= bytes;
    from = to;
  } while (left > 0 && from - start < TOGETHER_JOBS);
  const [first, ...more] = pages;
  return first === undefined ? null : { ...first, more };
}

function keptBytes(state: QueueState): number {
  return Math.min(KEPT_BYTES, PAGE_BYTES + Math.max(0, LARGE_BYTES - activeBytes(state)));
}

/** The jobs from a number on that take so many bytes. */
function stretch(state: QueueState, from: number, bytesMax: number) {
  const jobs: (readonly [number, JobRecord])[] = [];
  let to = from;
  let bytes = 0;
  for (; to < state.next && bytes < bytesMax; to++) {
    if (!isPlain(state, to)) continue;
    const record = state.entries.get(at(KIND.record, to)) as JobRecord;
    bytes += weightOf(record);
    jobs.push([to, record]);
  }
  return { to, bytes, jobs };
}

/** Lets go of the jobs of a page that was written then; `false`: they are no longer the same. */
export function release(
  state: QueueState,
  name: string,
  { from, to, removals }: Omit<NewPage, "jobs">,
  age: number,
): boolean {
  const { entries, stop, stopEnd, head } = state;
  if (age > RELEASE_MS_MAX) return false;
  if (removals !== state.removals || (stop > 0 ? from !== stopEnd : from < head)) return false;
  for (let job = from; job < to; job++) {
    if (!isPlain(state, job)) continue;
    const key = at(KIND.record, job);
    state.bytes -= weightOf(entries.get(key) as JobRecord);
    state.paged++;
    entries.delete(key);
  }
  entries.set(at(KIND.page, state.pageNext++), `${from} ${name}`);
  if (stop === 0) state.stop = from;
  state.stopEnd = to;
  return true;
}

/** Whether somebody is to see to the first page. */
export function needsPage(state: QueueState, now: number): boolean {
  const { stop, head, bringingUntil, crowdedUntil = 0 } = state;
  if (stop === 0 || bringingUntil > now || (isCrowded(state) && crowdedUntil > now)) return false;
  return head === stop || (stop - head <= NEAR && !isLarge(state));
}

/** What a process is to do about the first page; others are not told then. */
export function pageTask(state: QueueState, now: number): PageTask {
  if (!needsPage(state, now)) return { page: null };
  if (isCrowded(state)) {
    state.crowdedUntil = now + BRINGS_MS;
    if (nextPages(state) !== null) return { page: null, noRoom: "relieve" };
    // Jobs that are worked on may yet make room.
    const isHalted = state.bytes - activeBytes(state) > CROWDED_BYTES;
    return isHalted ? { page: null, noRoom: "warn" } : { page: null };
  }
  state.bringingUntil = now + BRINGS_MS;
  return { page: nameOf(state, state.pageFrom), more: morePages(state) };
}

/** Those behind the first page for which there is room, and use soon. */
function morePages(state: QueueState): string[] {
  const { head, stop, bytes, pageFrom, pageNext } = state;
  // What is brought back stays: most of the room is for new jobs, and for pages that end with a large one.
  const room = Math.min(
    keptBytes(state),
    head === stop ? (BYTES_MAX - bytes) / 3 : LARGE_BYTES - bytes,
  );
  const end = Math.min(pageNext, pageFrom + Math.floor(room / PAGE_BYTES));
  const names: string[] = [];
  for (let place = pageFrom + 1; place < end; place++) {
    if (startOf(state, place) - stop >= TOGETHER_JOBS) break;
    names.push(nameOf(state, place) as string);
  }
  return names;
}

/** Takes the jobs of the first page back; `false`: that is another one by now, or there is no room. */
export function bring(state: QueueState, name: string, page: Page): boolean {
  const { entries } = state;
  if (nameOf(state, state.pageFrom) !== name || isCrowded(state)) return false;
  for (const [job, record] of page) {
    if (entries.delete(at(KIND.gone, job))) continue;
    entries.set(at(KIND.record, job), record);
    state.bytes += weightOf(record);
    state.paged--;
  }
  entries.delete(at(KIND.page, state.pageFrom++));
  state.bringingUntil = 0;
  const wasLast = state.pageFrom === state.pageNext;
  state.stop = wasLast ? 0 : startOf(state, state.pageFrom);
  if (wasLast) {
    // Only now is it known how many were in pages that were given up.
    state.jobs -= state.paged;
    state.paged = 0;
  }
  return true;
}

/** The page that a job may be in. */
export function pageOf(state: QueueState, job: number): string | null {
  if (state.stop === 0 || job < state.stop || job >= state.stopEnd) return null;
  let place = state.pageNext - 1;
  while (startOf(state, place) > job) place--;
  return nameOf(state, place);
}

/** Removes a job that is in this page; whether it was still there. `null`: look for it again. */
export function removeFrom(state: QueueState, name: string, job: number): boolean | null {
  const { entries } = state;
  if (pageOf(state, job) !== name) return null;
  const key = at(KIND.gone, job);
  if (entries.has(key)) return false;
  entries.set(key, 1);
  state.paged--;
  state.jobs--;
  // Another process may be writing a page of the same jobs.
  state.removals++;
  return true;
}

/** The names of all pages. */
export function pageNames(state: QueueState): string[] {
  const names: string[] = [];
  for (let place = state.pageFrom; place < state.pageNext; place++) {
    names.push(nameOf(state, place) as string);
  }
  return names;
}

/** Gives the names of all pages, and takes no other that was begun before: its writer has to begin anew. */
export function seal(state: QueueState): string[] {
  state.removals++;
  return pageNames(state);
}

function startOf({ entries }: QueueState, place: number): number {
  return Number.parseInt(entries.get(at(KIND.page, place)) as string, 10);
}

function nameOf({ entries }: QueueState, place: number): string | null {
  const page = entries.get(at(KIND.page, place)) as string | undefined;
  return page === undefined ? null : page.slice(page.indexOf(" ") + 1);
}
