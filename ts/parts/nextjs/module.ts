/** The module behind the Next.js caches. Field names are part of the data format. */
import type { CommandContext, ValuePerKey } from "../../node/core-api.ts";
import { unknownRequest } from "../unknown-request.ts";

/** The key that stores all marks. A mark records the revalidation of a tag. */
export const MARKS = ["marks"] as const;

/** An entry's key, or `MARKS`. */
export type NextCacheKey = string | typeof MARKS;

/** A cached page, response or component. */
export interface NextCacheEntry {
  readonly type: "entry";
  readonly content: Uint8Array;
  readonly tags: readonly string[];
  /** The sequence number of the last revalidation before the entry was computed. */
  readonly version: number;
}

/** The entry versions that a tag invalidates. */
interface Mark {
  /** Lower versions are expired. */
  readonly gone: number;
  /** Lower versions are stale. */
  readonly stale: number;
  /** When the stale versions expire. */
  readonly goesAt: number;
}

interface Marks {
  readonly type: "marks";
  /** The sequence number of the last revalidation. */
  last: number;
  /** Replaces evicted marks: lower versions are expired regardless of their tags. */
  floor: number;
  readonly tags: Map<string, Mark>;
}

/** Commands of the module. Durations are in milliseconds. */
export type NextCacheCommand =
  | { readonly type: "set"; readonly entry: NextCacheEntry; readonly lifetime: number }
  /** Makes entries with these tags stale now and expired after `after` (default: immediately). */
  | { readonly type: "mark"; readonly tags: readonly string[]; readonly after?: number };

/** The combined marks of a set of tags. */
export interface TagStatus {
  readonly type: "standing";
  readonly last: number;
  readonly gone: number;
  readonly stale: number;
}

/** About 5 MiB of marks. Beyond that, the oldest is evicted and the floor raised. */
const TAGS_MAX = 50_000;
const NO_MARK: Mark = { gone: 0, stale: 0, goesAt: Number.POSITIVE_INFINITY };

/**
 * The module. A query on `MARKS` takes a list of tags.
 *
 * Revalidations are numbered, and each entry records the last number before it was computed.
 * Ordering therefore needs no clock, and an entry can be checked against tags that were unknown
 * when it was written.
 */
export const nextCacheModule: ValuePerKey<
  NextCacheEntry | Marks,
  NextCacheKey,
  NextCacheCommand,
  null,
  readonly string[],
  NextCacheEntry | TagStatus
> = {
  kind: "the cache of Next.js",
  builtInVersion: 1,
  readsLocally: true,
  command(stored, _size, _key, command, context) {
    if (command.type === "set") {
      context.endsAt = context.now + command.lifetime;
      return [null, 1, command.entry, 1];
    }
    if (command.type !== "mark" || !Array.isArray(command.tags)) {
      throw unknownRequest("command");
    }
    const marks = stored?.type === "marks" ? stored : newMarks(context.now);
    addMark(marks, command.tags, command.after, context.now);
    return [null, 1, marks, 1];
  },
  query(stored, _size, _key, names, context) {
    if (stored.type === "entry") return [stored, 1];
    const marks = names.map((name) => markOf(stored, name, context));
    const gone = Math.max(stored.floor, ...marks.map((mark) => mark.gone));
    const stale = Math.max(0, ...marks.map((mark) => mark.stale));
    return [{ type: "standing", last: stored.last, gone, stale }, 1];
  },
};

/**
 * Starts numbering at the current time, above any version that a computation in progress got from a
 * removed keyspace of the same name.
 */
function newMarks(now: number): Marks {
  return { type: "marks", last: now, floor: 0, tags: new Map() };
}

/** Reads the clock only if the mark depends on it, because a follower cannot answer then. */
function markOf({ tags }: Marks, name: string, clock: Pick<CommandContext, "now">): Mark {
  const mark = tags.get(name) ?? NO_MARK;
  const isGone = Number.isFinite(mark.goesAt) && mark.goesAt <= clock.now;
  return isGone ? { ...NO_MARK, gone: mark.stale, stale: mark.stale } : mark;
}

function addMark(
  marks: Marks,
  names: readonly string[],
  after: number | undefined,
  now: number,
): void {
  const { tags } = marks;
  const last = ++marks.last;
  for (const name of names) {
    const { gone, goesAt } = markOf(marks, name, { now });
    const later = { gone, stale: last, goesAt: Math.min(goesAt, now + (after ?? 0)) };
    // Reinsert to keep the map in revalidation order.
    tags.delete(name);
    tags.set(name, after === undefined ? { ...NO_MARK, gone: last, stale: last } : later);
  }
  // Iterate over keys only: every object that a command reads is rewritten.
  for (const name of tags.keys()) {
    if (tags.size <= TAGS_MAX) break;
    marks.floor = Math.max(marks.floor, markOf(marks, name, { now }).stale);
    tags.delete(name);
  }
}
