/**
 * The head's side of the layout that preceded the archive: one contiguous range of FIFO jobs is in
 * separate keys, called pages. They are only read, by the migration.
 */
import { unknownRequest } from "../../unknown-request.ts";
import { heapItem } from "../heap.ts";
import { PRIORITY_MAX } from "../job.ts";
import { storeRecord } from "../packing.ts";
import type { JobRecord } from "../record.ts";
import { entryKey, entryNumber, idBytes, KIND, type QueueState, storedBytes } from "../state.ts";

/** A page's jobs, in number order. */
export type Page = readonly (readonly [job: number, record: JobRecord])[];

/** The value stored under a page's key. */
export interface WrittenPage {
  readonly writtenAt: number;
  readonly jobs: Page;
}

/** Commands on the head. */
export type PagingCommand =
  /** See `pageIn`. */
  { readonly type: "bring"; readonly name: string; readonly jobs: Page };

/** Commands on a page's key. */
export type PageCommand =
  /** Stores the page unless it exists. Returns its write time. */
  { readonly type: "write page"; readonly jobs: Page } | { readonly type: "remove page" };

/** `"pages"` lists the names of all pages, and `"page"` goes to a page's key. */
export type PagingQuery = "pages" | "page";

/** The start of a page's key, before its name. */
export const PAGE_PREFIX = "page ";

/** Runs a command on a page's key, and returns its result and the next value. */
export function pageCommand(
  before: WrittenPage | undefined,
  command: PageCommand,
  now: number,
): [result: unknown, next: WrittenPage | undefined] {
  if (command.type === "remove page") return [true, undefined];
  if (command.type !== "write page") throw unknownRequest("command");
  const page = before ?? { writtenAt: now, jobs: command.jobs };
  return [page.writtenAt, page];
}

/** Returns the heap item that precedes all paged-out jobs, or `null` if there are none. */
export function firstPaged({ stop }: QueueState): string | null {
  return stop === 0 ? null : heapItem(PRIORITY_MAX, stop);
}

/** Restores the first page's jobs. Returns `false` if it is no longer first. */
export function pageIn(state: QueueState, name: string, page: Page): boolean {
  const { entries } = state;
  if (pageNames(state, 1)[0] !== name) return false;
  for (const [job, record] of page) {
    if (entries.delete(entryKey(KIND.gone, job))) continue;
    storeRecord(state, entryKey(KIND.record, job), record);
    state.bytes += storedBytes(record);
    state.paged--;
  }
  entries.delete(entryKey(KIND.page, state.pageFrom++));
  const next = entries.get(entryKey(KIND.page, state.pageFrom)) as string | undefined;
  state.stop = next === undefined ? 0 : Number.parseInt(next, 10);
  if (next === undefined) {
    // Any remainder is the number of jobs lost with skipped pages.
    state.jobs -= state.paged;
    state.paged = 0;
  }
  if (page.length === 0) forgetLost(state);
  return true;
}

/** Frees the ids of jobs lost with a skipped page. */
function forgetLost(state: QueueState): void {
  const { entries, stop, stopEnd } = state;
  const isLost = (job: number) =>
    job > 0 && job < (stop || stopEnd) && !entries.has(entryKey(KIND.record, job));
  for (const key of [...entries.keys()]) {
    const job = typeof key === "string" ? entries.get(key) : entryNumber(KIND.gone, key);
    if (!isLost((job as number | undefined) ?? 0)) continue;
    entries.delete(key);
    if (typeof key === "string") state.bytes -= idBytes(key);
  }
}

/** The names of the first pages. */
export function pageNames(state: QueueState, count = Number.POSITIVE_INFINITY): string[] {
  const names: string[] = [];
  for (let index = state.pageFrom; index < state.pageNext && names.length < count; index++) {
    const page = state.entries.get(entryKey(KIND.page, index)) as string;
    names.push(page.slice(page.indexOf(" ") + 1));
  }
  return names;
}
