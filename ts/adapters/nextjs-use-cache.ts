/** `raft-kv/nextjs-use-cache`: a handler for the `"use cache"` directive of Next.js. */

import { deserialize, serialize } from "node:v8";
import { copyOptions } from "../base/copy-options.ts";
import { checkArguments } from "../base/validation.ts";
import type { LocalReadsOptions } from "../parts/index.ts";
import { NextCache, waitBriefly } from "../parts/nextjs/cache.ts";

/** The cached result of a component or function. Times are in seconds, except `timestamp`. */
export interface ComponentEntry {
  readonly value: ReadableStream<Uint8Array>;
  readonly tags: string[];
  readonly stale: number;
  readonly timestamp: number;
  readonly expire: number;
  readonly revalidate: number;
}

/** A handler for the `cacheHandlers` option of Next.js. Created by {@link componentCache}. */
export interface ComponentCache {
  /** Returns the entry unless one of its tags or of `softTags` has expired it. */
  get(key: string, softTags: readonly string[]): Promise<ComponentEntry | undefined>;
  /** Stores an entry once it has been rendered. */
  set(key: string, pending: Promise<ComponentEntry>): Promise<void>;
  /**
   * Expires entries with any of these tags, or with `durations` marks them stale until `expire`.
   */
  updateTags(tags: readonly string[], durations?: { readonly expire?: number }): Promise<void>;
  /** Does nothing, because `get` always reads the current tags. */
  refreshTags(): Promise<void>;
  /** Returns `Infinity`, which tells Next.js to pass soft tags to `get`. */
  getExpiration(tags: readonly string[]): Promise<number>;
}

/** The number of keys whose lookup versions are remembered. */
const KEYS_MAX = 10_000;
/** Versions remembered per key: the first and the most recent ones. */
const VERSIONS_MAX = 8;

/** A revalidation version, and when a lookup first saw it by the clock of `timestamp`. */
interface SeenVersion {
  readonly version: number;
  readonly since: number;
}

function recordVersion(seen: SeenVersion[], version: number): void {
  if (seen.at(-1)?.version !== version)
    seen.push({ version, since: performance.timeOrigin + performance.now() });
  if (seen.length > VERSIONS_MAX) seen.splice(1, 1);
}

/**
 * Creates a `"use cache"` handler shared by all processes. The keyspace is opened on first use.
 *
 * @param name - The name of the keyspace that stores the data.
 * @param options - The node to use and the sharding policy.
 * @returns The default export for a file named in the `cacheHandlers` option.
 * @throws `INVALID_OPTION` if an option is unknown.
 * @example
 * ```ts
 * export default componentCache("components");
 * ```
 */
export function componentCache(name: string, options: LocalReadsOptions = {}): ComponentCache {
  checkArguments(arguments, "componentCache(name, options)");
  const cache = new NextCache(name, options);
  const versions = new Map<string, SeenVersion[]>();
  /** The fallback for keys evicted from `versions`. */
  const fallbackVersions: SeenVersion[] = [];
  const pendingWrites = new Map<string, Promise<unknown>>();

  function remember(key: string, version: number): void {
    const seen = versions.get(key) ?? [];
    recordVersion(seen, version);
    recordVersion(fallbackVersions, version);
    versions.delete(key);
    versions.set(key, seen);
    const [oldest = key] = versions.keys();
    if (versions.size > KEYS_MAX) versions.delete(oldest);
  }

  /** Resolves when readers of the key should stop waiting: in an outage, before the write ends. */
  async function store(
    key: string,
    pending: Promise<ComponentEntry>,
  ): Promise<{ readonly storing?: Promise<void> }> {
    const seen = [
      ...(versions.size < KEYS_MAX ? [] : fallbackVersions),
      ...(versions.get(key) ?? []),
    ];
    const { value, ...entry } = await pending;
    // Use the version from when rendering began. Other requests may have seen newer ones since.
    const version = (seen.findLast(({ since }) => since <= entry.timestamp) ?? seen[0])?.version;
    // A broken stream is not cached. Next.js reports the error and renders again.
    const bytes = await new Response(value).arrayBuffer().catch(() => null);
    const { tags, expire } = entry;
    // An entry with a zero TTL serves only one request.
    if (bytes === null || expire === 0) return {};
    const storing = cache.set(key, { content: serialize([entry, bytes]), tags, version, expire });
    await waitBriefly(storing);
    return { storing };
  }

  return {
    async get(key, givenTags) {
      const softTags = copyOptions(givenTags);
      await pendingWrites.get(key);
      const { content, isStale, version } = await cache.get(key, softTags);
      remember(key, version);
      if (content === undefined) return undefined;
      const [entry, bytes] = deserialize(content);
      const revalidate = isStale ? -1 : entry.revalidate;
      return { ...entry, revalidate, value: new Blob([bytes]).stream() };
    },
    async set(key, pending) {
      const stored = cache.beforeClose(store(key, pending));
      const ended = stored.catch(() => undefined);
      pendingWrites.set(key, ended);
      await ended;
      if (pendingWrites.get(key) === ended) pendingWrites.delete(key);
      await (await stored).storing;
    },
    updateTags: (tags, durations) =>
      cache.revalidate(tags, durations && (durations.expire ?? Infinity)),
    refreshTags: async () => undefined,
    getExpiration: async () => Number.POSITIVE_INFINITY,
  };
}
