/** `raft-kv/nextjs`: a Next.js cache handler for pages, routes, `fetch` and images. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { deserialize, serialize } from "node:v8";
import type { LocalReadsOptions } from "../parts/index.ts";
import { NextCache } from "../parts/nextjs/cache.ts";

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
  /** Returns the entry, or `null` on a miss. */
  get(key: string, query: PageQuery): Promise<PageEntry | null>;
  /** Stores a rendered page or fetched response. */
  set(key: string, value: unknown, details: PageDetails): Promise<void>;
  /** Expires all entries with any of these tags. */
  revalidateTag(tags: string | readonly string[]): Promise<void>;
  /** Does nothing, because entries are not cached per request. */
  resetRequestCache(): void;
}

/** The response header that lists a page's tags. */
const TAGS_HEADER = "x-next-cache-tags";

/**
 * Creates a cache handler class shared by all processes. The keyspace is opened on first use.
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
  const cache = new NextCache(name, options);
  return class implements PageCache {
    private readonly build: string;
    /**
     * Per key, the lowest version among this request's lookups. Each lookup may start a render, and
     * renders can finish in any order.
     */
    private readonly versions = new Map<string, { lowest: number; looks: number }>();

    constructor({ serverDistDir }: PageCacheContext) {
      this.build = buildOf(serverDistDir);
    }

    async get(
      key: string,
      { kind, tags = [], softTags = [] }: PageQuery,
    ): Promise<PageEntry | null> {
      const own = this.keyOf(key, kind === "FETCH");
      const { content, version } = await cache.get(own, [...tags, ...softTags]);
      const { lowest = version, looks = 0 } = this.versions.get(own) ?? {};
      const open = looks > 0 ? Math.min(lowest, version) : version;
      this.versions.set(own, { lowest: open, looks: looks + 1 });
      return content === undefined ? null : deserialize(content);
    }

    async set(key: string, value: unknown, details: PageDetails): Promise<void> {
      const { fetchCache = false, tags = tagsOf(value), cacheControl } = details;
      const own = this.keyOf(key, fetchCache);
      const entry: PageEntry = { lastModified: Date.now(), value, cacheControl };
      const known = this.versions.get(own);
      if (known?.looks) known.looks--;
      await cache.set(own, {
        content: serialize(entry),
        tags,
        version: known?.lowest,
        expire: cacheControl?.expire,
      });
    }

    revalidateTag(tags: string | readonly string[]): Promise<void> {
      return cache.revalidate(typeof tags === "string" ? [tags] : tags);
    }

    resetRequestCache(): void {}

    /** Pages reference their build's scripts, so they are keyed by build. Fetches are shared. */
    private keyOf(key: string, isFetched: boolean): string {
      return isFetched ? `fetch ${key}` : `${this.build} ${key}`;
    }
  };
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
