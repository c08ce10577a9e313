/** `raft-kv/nextjs`: a Next.js cache handler for pages, routes, `fetch` and images. */

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { deserialize, serialize } from "node:v8";
import { checkArguments } from "../base/validation.ts";
import type { LocalReadsOptions } from "../parts/index.ts";
import { isBuilding, NextCache } from "../parts/nextjs/cache.ts";
import {
  findPrerendered,
  PAGE_KINDS,
  type Prerendered,
  readPrerendered,
} from "../parts/nextjs/prerendered.ts";

/** The context that Next.js passes to the handler's constructor. */
export interface PageCacheContext {
  /** The build's server output directory. */
  readonly serverDistDir?: string;
}

/** The context that Next.js passes to `get`. */
export interface PageQuery {
  readonly kind?: string;
  readonly tags?: readonly string[];
  readonly softTags?: readonly string[];
  readonly isFallback?: boolean;
  readonly isRoutePPREnabled?: boolean;
}

/** The context that Next.js passes to `set`. Times are in seconds. */
export interface PageDetails {
  readonly fetchCache?: boolean;
  readonly tags?: readonly string[];
  readonly cacheControl?: { readonly revalidate: number | false; readonly expire?: number };
}

/** A cache hit. */
export interface PageEntry {
  /** Unix time in milliseconds. */
  readonly lastModified: number;
  readonly value: unknown;
  readonly cacheControl: PageDetails["cacheControl"];
}

/** A handler for the `cacheHandler` option. Next.js creates one per request. */
export interface PageCache {
  /** Returns the entry, or else the page that `next build` prerendered, or `null` on a miss. */
  get(key: string, query: PageQuery): Promise<PageEntry | null>;
  /** Stores a rendered page or fetched response. */
  set(key: string, value: unknown, details: PageDetails): Promise<void>;
  /**
   * Expires entries with any of these tags, or with `durations` marks them stale until `expire`.
   */
  revalidateTag(
    tags: string | readonly string[],
    durations?: { readonly expire?: number },
  ): Promise<void>;
  /** Does nothing, because entries are not cached per request. */
  resetRequestCache(): void;
}

/** The response header that lists a page's tags. */
const TAGS_HEADER = "x-next-cache-tags";
/** Longer ago than the longest `revalidate` of Next.js, 2^32 - 2 seconds. */
const LONG_AGO_MS = -(2 ** 32) * 1000;

/** An entry as it is stored. */
interface StoredEntry extends PageEntry {
  readonly replacesPrerendered?: boolean;
}

/**
 * Creates a cache handler class shared by all processes. The keyspace is opened on first use.
 *
 * A prerendered page is served from the build's files until it is regenerated, or one of its tags
 * is revalidated later than the files' modification time. Without a quorum it is still served,
 * unless this process has seen that it is outdated. In a production server, a node that was never
 * activated fails with `NOT_ACTIVE`.
 *
 * @param name - The name of the keyspace that stores the data.
 * @param options - The node to use and the sharding policy.
 * @returns The default export for the file named in the `cacheHandler` option.
 * @throws `INVALID_OPTION` if an option is unknown.
 * @example
 * ```ts
 * export default pageCache("pages");
 * ```
 */
export function pageCache(
  name: string,
  options: LocalReadsOptions = {},
): new (
  context: PageCacheContext,
) => PageCache {
  checkArguments(arguments, "pageCache(name, options)");
  const cache = new NextCache(name, options);
  const outdated = new Set<string>();
  return class extends PageHandler {
    constructor({ serverDistDir }: PageCacheContext) {
      super(cache, outdated, serverDistDir);
    }
  };
}

/** The handler of one request. */
class PageHandler implements PageCache {
  private readonly cache: NextCache;
  /** The prerendered pages that this process knows to be outdated, for use in an outage. */
  private readonly outdated: Set<string>;
  private readonly directory: string | undefined;
  private readonly build: string;
  /**
   * Per key, the lowest version among this request's lookups. Each lookup may start a render, and
   * renders can finish in any order.
   */
  private readonly versions = new Map<string, { lowest: number; looks: number }>();

  constructor(cache: NextCache, outdated: Set<string>, directory: string | undefined) {
    this.cache = cache;
    this.outdated = outdated;
    this.directory = directory;
    this.build = buildOf(directory);
  }

  async get(key: string, query: PageQuery): Promise<PageEntry | null> {
    const { kind, tags = [], softTags = [] } = query;
    const own = this.keyOf(key, kind === "FETCH");
    const found = await this.cache.get(own, [...tags, ...softTags]);
    const { content, version, isStale, isUnreachable = false } = found;
    const { lowest = version, looks = 0 } = this.versions.get(own) ?? {};
    const open = looks > 0 ? Math.min(lowest, version) : version;
    this.versions.set(own, { lowest: open, looks: looks + 1 });
    if (content === undefined) return this.prerendered(key, query, isUnreachable);
    const { replacesPrerendered, ...entry }: StoredEntry = deserialize(content);
    if (replacesPrerendered) this.outdated.add(own);
    return isStale ? asStale(entry, kind) : entry;
  }

  /** An outage is no miss here, because the page may be impossible to render in production. */
  private async prerendered(
    key: string,
    query: PageQuery,
    isUnreachable: boolean,
  ): Promise<PageEntry | null> {
    const own = this.keyOf(key, false);
    const files = this.outdated.has(own) ? null : this.filesOf(key, query.kind);
    if (files === null) return null;
    const { builtAt, meta } = files;
    const freshness = isUnreachable
      ? undefined
      : await this.cache.freshness(own, tagsOf(meta), builtAt);
    if (freshness === "expired") {
      this.outdated.add(own);
      return null;
    }
    const value = await readPrerendered(files, query);
    if (value === null) return null;
    const entry = { lastModified: builtAt, value, cacheControl: undefined };
    return freshness === "stale" ? asStale(entry, query.kind) : entry;
  }

  private filesOf(key: string, kind: string | undefined): Prerendered | null {
    if (this.directory === undefined || isBuilding()) return null;
    return findPrerendered(this.directory, key, kind);
  }

  async set(key: string, value: unknown, details: PageDetails): Promise<void> {
    const { fetchCache = false, tags = tagsOf(value), cacheControl } = details;
    const own = this.keyOf(key, fetchCache);
    const known = this.versions.get(own);
    if (known?.looks) known.looks--;
    const version = known?.lowest;
    // The value names no kind if the page has become a 404 or a redirect.
    const replacesPrerendered =
      !fetchCache && PAGE_KINDS.some((kind) => this.filesOf(key, kind) !== null);
    const entry: StoredEntry = {
      lastModified: Date.now(),
      value,
      cacheControl,
      replacesPrerendered,
    };
    if (replacesPrerendered) this.outdated.add(own);
    const expire = cacheControl?.expire;
    await this.cache.set(own, {
      content: serialize(entry),
      tags,
      version,
      expire,
      replacesPrerendered,
    });
  }

  revalidateTag(
    tags: string | readonly string[],
    durations?: { readonly expire?: number },
  ): Promise<void> {
    const seconds = durations && (durations.expire ?? Number.POSITIVE_INFINITY);
    return this.cache.revalidate(typeof tags === "string" ? [tags] : tags, seconds);
  }

  resetRequestCache(): void {}

  /** Pages reference their build's scripts, so they are keyed by build. Fetches are shared. */
  private keyOf(key: string, isFetched: boolean): string {
    return isFetched ? `fetch ${key}` : `${this.build} ${key}`;
  }
}

/** Makes Next.js serve an entry while it regenerates it. It decides that by the entry's age. */
function asStale(entry: PageEntry, kind: string | undefined): PageEntry {
  if (kind === "FETCH") return { ...entry, lastModified: LONG_AGO_MS };
  const lastModified = Math.min(entry.lastModified, Date.now() - 2_000);
  return { ...entry, lastModified, cacheControl: { ...entry.cacheControl, revalidate: 1 } };
}

const builds = new Map<string, string>();

function buildOf(directory = ""): string {
  let build = builds.get(directory);
  if (build === undefined) {
    // With deployment ids, Next.js uses the same build id for all builds.
    build = `${process.env.NEXT_DEPLOYMENT_ID ?? ""} ${buildIdIn(directory)}`;
    builds.set(directory, build);
  }
  return build;
}

function buildIdIn(directory: string): string {
  try {
    return readFileSync(join(directory, "../BUILD_ID"), "utf8");
  } catch {
    return "in development";
  }
}

function tagsOf(value: unknown): readonly string[] {
  const { headers } = (value ?? {}) as { readonly headers?: Record<string, unknown> };
  const tags = headers?.[TAGS_HEADER];
  return typeof tags === "string" ? tags.split(",") : [];
}
