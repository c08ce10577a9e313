/** The cache's stored records, commands and module. Field names are part of the data format. */
import type { CommandContext, Keyspace, ValuePerKey } from "../../node/core-api.ts";
import type { Put } from "../../shard/module/module.ts";
import { applyPut, DELETION } from "../../shard/module/put.ts";
import { unknownRequest } from "../unknown-request.ts";

/** The key of an entry, or of a tag. */
export type CacheKey = string | readonly ["tag", name: string];

/**
 * The write time (`keptAt`) and last recorded use, set only by caches with a size limit. The
 * fractional millisecond is random, so that any portion of a burst can be evicted.
 */
export interface UsageTimes {
  readonly keptAt?: number;
  readonly usedAt?: number;
}

/** A cached value. */
export interface Entry extends UsageTimes {
  readonly type: "entry";
  /** Unique among all entries. */
  readonly id: string;
  readonly value: unknown;
  /** The entry's tags, with their versions from before the value was computed. */
  readonly tags: readonly (readonly [name: string, version: string])[];
}

/** Marks an entry as being computed. Expires unless renewed. */
interface Lease {
  readonly type: "lease";
  readonly id: string;
  /** The computation may have read data that a restore has undone, so its result is not stored. */
  readonly isOutdated?: true;
}

interface Tag extends UsageTimes {
  readonly type: "tag";
  readonly version: string;
}

/** The record stored under a key. */
export type CacheRecord = Entry | Lease | Tag;

/** A record's TTL in milliseconds and, if the cache has a size limit, its size. */
export interface Retention {
  readonly lifetime: number;
  readonly size?: number | undefined;
}

/** Commands on a cache key. `lifetime` is a TTL in milliseconds. */
export type CacheCommand =
  /** Stores the entry unconditionally. */
  | ({ readonly type: "set"; readonly entry: Entry } & Retention)
  /** Stores the entry only if the lease with its id is still held. */
  | ({ readonly type: "fill"; readonly entry: Entry } & Retention)
  /** Acquires the lease if the key is empty or holds the entry whose id is `stale`. */
  | {
      readonly type: "lease";
      readonly id: string;
      readonly stale: string | null;
      readonly lifetime: number;
    }
  /** Extends the lease. */
  | { readonly type: "renew"; readonly id: string; readonly lifetime: number }
  /** Releases the lease. */
  | { readonly type: "release"; readonly id: string }
  /** Keeps a tag for at least `lifetime`, creating it with `version` if necessary. */
  | ({ readonly type: "tag"; readonly version: string } & Retention)
  /** Records a read, unless one was recorded since `agedBefore`. */
  | { readonly type: "use"; readonly agedBefore: number }
  /** Evicts the record if it was last used at or before `usedBy`. Leases are kept. */
  | { readonly type: "trim"; readonly usedBy: number }
  | { readonly type: "remove" }
  /** Removes the record unless it is a tag. Tags are left to expire. */
  | { readonly type: "clear" };

/** A query result. */
export interface CacheLookup {
  readonly kept: CacheRecord;
  /** The remaining TTL in milliseconds, returned by the `"use"` query. */
  readonly left?: number;
  /** The record's size, returned by the `"use"` query. */
  readonly size?: number;
}

/**
 * `null` reads an entry or a lease, and `"version"` a tag. Neither reads the clock, so followers can
 * answer them. `"use"` omits the entry's value.
 */
type CacheQuery = null | "version" | "use";

/** The keyspace of a cache. */
export type CacheKeyspace = Keyspace<
  CacheKey,
  CacheCommand,
  boolean | string,
  CacheQuery,
  CacheLookup
>;

/**
 * The cache module. A string key holds an entry or a lease; `["tag", name]` holds a tag's version.
 * A command returns whether it took effect, except that `tag` returns the version.
 *
 * An entry is valid while its tags have the versions that it recorded. Invalidation removes the
 * tag, and a recreated tag always gets a fresh version, so all earlier entries become misses.
 */
export const cacheModule: ValuePerKey<
  CacheRecord,
  CacheKey,
  CacheCommand,
  boolean | string,
  CacheQuery,
  CacheLookup
> = {
  kind: "a cache",
  builtInVersion: 1,
  copies: false,
  readsLocally: true,
  asPut: (_key, command) => putOf(command),
  leases: {
    afterRestore: (kept) => (kept.type === "lease" ? { ...kept, isOutdated: true } : undefined),
    isUpkeep: (command) => command?.type === "renew" || command?.type === "release",
  },
  command(kept, size, _key, command, context) {
    const store = (next: CacheRecord, { lifetime, size = 1 }: Retention) => {
      context.endsAt = context.now + lifetime;
      return [true, 1, next, size] as const;
    };
    const isOwn = "id" in command && kept?.type === "lease" && kept.id === command.id;
    switch (command.type) {
      case "set": {
        const put = putOf(command);
        if (put !== undefined) return applyPut(put, kept, size, context);
        return store(withUsageTimes(command.entry, command, context), command);
      }
      case "fill":
        if (kept?.type !== "lease" || kept.id !== command.entry.id) break;
        if (kept.isOutdated) return [false, 1, undefined, 0];
        return store(withUsageTimes(command.entry, command, context), command);
      case "lease":
        if (kept !== undefined && (kept.type !== "entry" || kept.id !== command.stale)) break;
        return store({ type: "lease", id: command.id }, command);
      case "renew":
        if (!isOwn) break;
        return store(kept, command);
      case "release":
        if (!isOwn) break;
        return [true, 1, undefined, 0];
      case "tag": {
        const { version, lifetime } = command;
        const tag =
          kept?.type === "tag"
            ? kept
            : withUsageTimes<Tag>({ type: "tag", version }, command, context);
        const ends = context.now + lifetime;
        if (kept === undefined || (context.endsAt ?? 0) < ends) context.endsAt = ends;
        return [tag.version, 1, tag, 1];
      }
      case "use":
        if (!isEvictable(kept) || (kept.usedAt ?? 0) >= command.agedBefore) break;
        return [true, 1, { ...kept, usedAt: jitteredNow(context) }, size];
      case "trim":
        // Records written without a size limit count as oldest, in random order.
        if (!isEvictable(kept) || (kept.usedAt ?? context.random()) > command.usedBy) break;
        return [true, 1, undefined, 0];
      case "remove":
        return applyPut(DELETION, kept, size, context);
      case "clear":
        return [true, 1, kept?.type === "tag" ? kept : undefined, 1];
      default:
        command satisfies never;
        throw unknownRequest("command", '{"type":"remove"}');
    }
    context.unchanged = true;
    return [false, 1, kept, size];
  },
  query(kept, size, _key, query, context) {
    if (query !== "use") return [{ kept }, 1];
    const { now, endsAt = now } = context;
    const left = endsAt - now;
    return [{ kept: kept.type === "entry" ? { ...kept, value: undefined } : kept, left, size }, 1];
  },
};

function isEvictable(kept: CacheRecord | undefined): kept is Entry | Tag {
  return kept !== undefined && kept.type !== "lease";
}

function jitteredNow(context: CommandContext): number {
  return context.now + context.random();
}

function withUsageTimes<New extends UsageTimes>(
  kept: New,
  { size }: Retention,
  context: CommandContext,
): New {
  if (size === undefined) return kept;
  const keptAt = jitteredNow(context);
  return { ...kept, keptAt, usedAt: keptAt };
}

/** An entry of a bounded cache has a size and usage times, which a put cannot store. */
function putOf(command: CacheCommand): Put<CacheRecord> | undefined {
  if (command?.type === "remove") return DELETION;
  if (command?.type !== "set" || command.size !== undefined) return undefined;
  const { entry: value, lifetime: ttl } = command;
  return Number.isFinite(ttl) ? { value, ifAbsent: false, ttl } : undefined;
}
