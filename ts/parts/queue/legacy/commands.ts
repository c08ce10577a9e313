/** The commands and queries of the legacy layout. Older releases send and answer the same ones. */
import { unknownRequest } from "../../unknown-request.ts";
import { entryKey, entryNumber, KIND, type QueueState } from "../state.ts";
import { freeId } from "../transitions.ts";
import {
  type NewPage,
  type Page,
  pageIn,
  pageOut,
  removeFromPage,
  type WrittenPage,
} from "./pages.ts";

/** Commands on the head. */
export type PagingCommand =
  /** See `removeFromPage`. */
  | {
      readonly type: "remove from page";
      readonly id: string;
      readonly job: number;
      readonly page: string;
    }
  /** `release` runs `pageOut`, and `bring` runs `pageIn`. Both return whether they took effect. */
  | {
      readonly type: "release";
      readonly name: string;
      readonly page: Omit<NewPage, "jobs">;
      readonly writtenAt: number;
    }
  | { readonly type: "bring"; readonly name: string; readonly jobs: Page };

/** Commands on a page's key. */
export type PageCommand =
  /** Stores the page unless it exists. Returns its write time. */
  | { readonly type: "write page"; readonly jobs: Page }
  /** Deletes a page. Ignored with `isUnknown`, which older releases set for suspected orphans. */
  | { readonly type: "remove page"; readonly isUnknown: boolean };

/** The next pages to write and the names of all pages. `"page"` goes to a page's key. */
export type PagingQuery = "next page" | "pages" | "page";

export const PAGE_PREFIX = "page ";

/** Runs a command on the head. */
export function pagingCommand(state: QueueState, command: PagingCommand, now: number): unknown {
  switch (command.type) {
    case "remove from page": {
      const isRemoved = removeFromPage(state, command.page, command.job);
      if (isRemoved) freeId(state, command.id);
      return isRemoved;
    }
    case "release":
      return pageOut(state, command.name, command.page, now - command.writtenAt);
    case "bring": {
      const isLoaded = pageIn(state, command.name, command.jobs);
      if (isLoaded && command.jobs.length === 0) forgetLost(state);
      return isLoaded;
    }
  }
}

/** Runs a command on a page's key, and returns its result and the next value. */
export function pageCommand(
  before: WrittenPage | undefined,
  command: PageCommand,
  now: number,
): [result: unknown, next: WrittenPage | undefined] {
  if (command.type === "write page") {
    const page = before ?? { writtenAt: now, jobs: command.jobs };
    return [page.writtenAt, page];
  }
  if (command.type !== "remove page") throw unknownRequest("command");
  const stays = before !== undefined && command.isUnknown;
  return [!stays, stays ? before : undefined];
}

/** Frees the ids of jobs lost with a skipped page. */
function forgetLost(state: QueueState): void {
  const { entries, stop, stopEnd } = state;
  const isLost = (job: number) =>
    job > 0 && job < (stop || stopEnd) && !entries.has(entryKey(KIND.record, job));
  for (const key of [...entries.keys()]) {
    if (typeof key === "string" && isLost(entries.get(key) as number)) freeId(state, key);
    else if (isLost(entryNumber(KIND.gone, key) ?? 0)) entries.delete(key);
  }
}
