/**
 * The cache of Next.js for pages, routes, `fetch` and images, which all processes share. Its option `cacheHandler`
 * names a file that exports one:
 *
 *     import { pageCache } from "raft-kv/nextjs";
 *     export default pageCache("pages");
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { deserialize, serialize } from "node:v8";
import type { PartOptions } from "../parts/index.ts";
import { NextCache } from "../parts/next-cache.ts";

/** What Next.js knows of the request that a cache is made for. */
export interface PageCacheContext {
  /** A folder of the build. */
  readonly serverDistDir?: string;
}

/** What Next.js says of an entry that it wants. */
export interface PageQuery {
  readonly kind?: string;
  readonly tags?: readonly string[];
  readonly softTags?: readonly string[];
}

/** What Next.js says of an entry that it gives. Times are in seconds. */
export interface PageDetails {
  readonly fetchCache?: boolean;
  readonly tags?: readonly string[];
  readonly cacheControl?: { readonly revalidate: number | false; readonly expire?: number };
}

/** What Next.js gets. */
export interface PageEntry {
  /** In milliseconds since 1970. */
  readonly lastModified: number;
  readonly value: unknown;
  readonly cacheControl: PageDetails["cacheControl"];
}

/** Pages, routes and what was fetched, as the option `cacheHandler` of Next.js wants them: one for each request. */
export interface PageCache {
  /** What is kept under a key. */
  get(key: string, query: PageQuery): Promise<PageEntry | null>;
  /** Keeps what Next.js has made. */
  set(key: string, value: unknown, details: PageDetails): Promise<void>;
  /** Has all be made anew that has one of these tags. */
  revalidateTag(tags: string | readonly string[]): Promise<void>;
  /** Nothing is kept for a single request. */
  resetRequestCache(): void;
}

/** The response header in which pages have their tags. */
const TAGS_HEADER = "x-next-cache-tags";

/** See the head of this file; it is kept in a keyspace of this name. @throws `INVALID_OPTION` */
export function pageCache(
  name: string,
  options: PartOptions = {},
): new (
  context: PageCacheContext,
) => PageCache {
  const cache = new NextCache(name, options);
  return class implements PageCache {
    private readonly build: string;
    /** Of what this request has looked for: each look may go on to make it, and any may be the last to end. */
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
        ...{ content: serialize(entry), tags, version: known?.lowest },
        expire: cacheControl?.expire,
      });
    }

    revalidateTag(tags: string | readonly string[]): Promise<void> {
      return cache.revalidate(typeof tags === "string" ? [tags] : tags);
    }

    resetRequestCache(): void {}

    /** Pages name scripts of their build, so each build has its own. What was fetched is for all. */
    private keyOf(key: string, isFetched: boolean): string {
      return isFetched ? `fetch ${key}` : `${this.build} ${key}`;
    }
  };
}

const builds = new Map<string, string>();

function buildOf(directory = ""): string {
  let build = builds.get(directory);
  if (build === undefined) {
    // Next.js gives all builds one id where deployments have ids.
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
