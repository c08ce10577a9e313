/** The module behind the Next.js caches. Field names are part of the data format. */
import type { CommandContext, ValuePerKey } from "../../node/core-api.ts";
import type { Put } from "../../shard/module/module.ts";
import { applyPut } from "../../shard/module/put.ts";
import { unknownRequest } from "../unknown-request.ts";

/** The key that stores the latest revalidation of each tag. */
export const REVALIDATIONS = ["marks"] as const;

/** An entry's key, or `REVALIDATIONS`. */
export type NextCacheKey = string | typeof REVALIDATIONS;

/** A cached page, response or component. */
export interface NextCacheEntry {
  readonly type: "entry";
  readonly content: Uint8Array;
  readonly tags: readonly string[];
  /** The sequence number of the last revalidation before the entry was computed. */
  readonly version: number;
}

/** The entry versions that a tag invalidates. */
interface Revalidation {
  /** Lower versions are expired. */
  readonly gone: number;
  /** Lower versions are stale. */
  readonly stale: number;
  /** When the stale versions expire. */
  readonly goesAt: number;
  /** When the revalidations numbered `gone` and `stale` happened. 0.4.0 did not record them. */
  readonly goneTime?: number | undefined;
  readonly staleTime?: number | undefined;
}

interface Revalidations {
  readonly type: "marks";
  /** The sequence number of the last revalidation. */
  last: number;
  /** Replaces evicted revalidations: lower versions are expired regardless of their tags. */
  floor: number;
  /** When the revalidation numbered `floor` happened. 0.4.0 did not record it. */
  floorTime?: number;
  readonly tags: Map<string, Revalidation>;
}

/** Commands of the module. Durations are in milliseconds. */
export type NextCacheCommand =
  | { readonly type: "set"; readonly entry: NextCacheEntry; readonly lifetime: number }
  /** Makes entries with these tags stale now and expired after `after` (default: immediately). */
  | { readonly type: "mark"; readonly tags: readonly string[]; readonly after?: number };

/** The combined revalidations of a set of tags. */
export interface TagStatus {
  readonly type: "standing";
  readonly last: number;
  readonly gone: number;
  readonly stale: number;
  /**
   * Content computed before these times is expired or stale. They serve prerendered pages, which
   * have no version.
   */
  readonly goneTime: number;
  readonly staleTime: number;
}

/** About 5 MiB of revalidations. Beyond that, the oldest is evicted and the floor raised. */
const TAGS_MAX = 50_000;
const NO_REVALIDATION: Revalidation = { gone: 0, stale: 0, goesAt: Number.POSITIVE_INFINITY };

/**
 * The module. A query on `REVALIDATIONS` takes a list of tags.
 *
 * Revalidations are numbered, and each entry records the last number before it was computed.
 * Ordering therefore needs no clock, and an entry can be checked against tags that were unknown
 * when it was written.
 */
export const nextCacheModule: ValuePerKey<
  NextCacheEntry | Revalidations,
  NextCacheKey,
  NextCacheCommand,
  boolean | null,
  readonly string[],
  NextCacheEntry | TagStatus
> = {
  kind: "the cache of Next.js",
  builtInVersion: 1,
  readsLocally: true,
  asPut: (_key, command) => putOf(command),
  command(stored, size, _key, command, context) {
    const put = putOf(command);
    if (put !== undefined) return applyPut(put, stored, size, context);
    if (command.type !== "mark" || !Array.isArray(command.tags)) {
      throw unknownRequest("command");
    }
    const revalidations = stored?.type === "marks" ? stored : newRevalidations(context.now);
    revalidate(revalidations, command.tags, command.after, context.now);
    return [null, 1, revalidations, 1];
  },
  query(stored, _size, _key, names, context) {
    if (stored.type === "entry") return [stored, 1];
    const revalidations = names.map((name) => revalidationOf(stored, name, context));
    const gone = Math.max(stored.floor, ...revalidations.map((revalidation) => revalidation.gone));
    const stale = Math.max(0, ...revalidations.map((revalidation) => revalidation.stale));
    const floorTime = timeOf(stored.floor, stored.floorTime);
    const goneTime = Math.max(
      floorTime,
      ...revalidations.map((it) => timeOf(it.gone, it.goneTime)),
    );
    const staleTime = Math.max(0, ...revalidations.map((it) => timeOf(it.stale, it.staleTime)));
    return [{ type: "standing", last: stored.last, gone, stale, goneTime, staleTime }, 1];
  },
};

function putOf(command: NextCacheCommand): Put<NextCacheEntry | Revalidations> | undefined {
  if (command?.type !== "set" || typeof command.lifetime !== "number") return undefined;
  return { value: command.entry, ifAbsent: false, ttl: command.lifetime };
}

/** When a revalidation happened, or 0 for none. One that 0.4.0 made may postdate anything. */
export function timeOf(version: number, time: number | undefined): number {
  return version === 0 ? 0 : (time ?? Number.POSITIVE_INFINITY);
}

/**
 * Starts numbering at the current time, above any version that a computation in progress got from a
 * removed keyspace of the same name.
 */
function newRevalidations(now: number): Revalidations {
  return { type: "marks", last: now, floor: 0, tags: new Map() };
}

/** Reads the clock only if the result depends on it, because a follower cannot answer then. */
function revalidationOf(
  { tags }: Revalidations,
  name: string,
  clock: Pick<CommandContext, "now">,
): Revalidation {
  const revalidation = tags.get(name) ?? NO_REVALIDATION;
  const isGone = Number.isFinite(revalidation.goesAt) && revalidation.goesAt <= clock.now;
  return isGone ? expiredAt(revalidation.stale, revalidation.staleTime) : revalidation;
}

function expiredAt(version: number, time: number | undefined): Revalidation {
  return { ...NO_REVALIDATION, gone: version, stale: version, goneTime: time, staleTime: time };
}

function revalidate(
  revalidations: Revalidations,
  names: readonly string[],
  after: number | undefined,
  now: number,
): void {
  const { tags } = revalidations;
  // The clock keeps the numbers rising when a restore has rewound the stored one.
  const last = Math.max(revalidations.last + 1, Math.floor(now));
  revalidations.last = last;
  for (const name of names) {
    const revalidation = revalidationOf(revalidations, name, { now });
    const goesAt = Math.min(revalidation.goesAt, now + (after ?? 0));
    const later = { ...revalidation, stale: last, staleTime: now, goesAt };
    // Reinsert to keep the map in revalidation order.
    tags.delete(name);
    tags.set(name, after === undefined ? expiredAt(last, now) : later);
  }
  // Iterate over keys only: every object that a command reads is rewritten.
  for (const name of tags.keys()) {
    if (tags.size <= TAGS_MAX) break;
    const { stale, staleTime = now } = revalidationOf(revalidations, name, { now });
    revalidations.floor = Math.max(revalidations.floor, stale);
    revalidations.floorTime = Math.max(revalidations.floorTime ?? 0, staleTime);
    tags.delete(name);
  }
}
