/**
 * What the directive `"use cache"` of Next.js keeps, for all processes. Its option `cacheHandlers` names a file that
 * exports one:
 *
 *     import { componentCache } from "raft-kv/nextjs-use-cache";
 *     export default componentCache("components");
 */
import { deserialize, serialize } from "node:v8";
import type { PartOptions } from "../parts/index.ts";
import { briefly, NextCache } from "../parts/next-cache.ts";

/** What a component or function came to. Times are in seconds, but for `timestamp`. */
export interface ComponentEntry {
  readonly value: ReadableStream<Uint8Array>;
  readonly tags: string[];
  readonly stale: number;
  readonly timestamp: number;
  readonly expire: number;
  readonly revalidate: number;
}

/** Components and functions, as the option `cacheHandlers` of Next.js wants them. Made by `componentCache`. */
export interface ComponentCache {
  /** What is kept under a key, unless one of its tags or of these was revalidated. */
  get(key: string, softTags: readonly string[]): Promise<ComponentEntry | undefined>;
  /** Keeps what Next.js makes, once it is there. */
  set(key: string, pending: Promise<ComponentEntry>): Promise<void>;
  /** Has all be made anew that has one of these tags: from now on, or in the background until `expire` is over. */
  updateTags(tags: readonly string[], durations?: { readonly expire?: number }): Promise<void>;
  /** Does nothing: `get` knows all tags. */
  refreshTags(): Promise<void>;
  /** Says that `get` is to have the tags. */
  getExpiration(tags: readonly string[]): Promise<number>;
}

/** Of so many keys it is known what was revalidated before they were looked for. */
const KEYS_MAX = 10_000;
/** Of each so many versions: the first one, and the latest. */
const VERSIONS_MAX = 8;

/** What was revalidated when a key was looked for, from a time on by the clock of `timestamp`. */
interface Seen {
  readonly version: number;
  readonly since: number;
}

function note(seen: Seen[], version: number): void {
  if (seen.at(-1)?.version !== version)
    seen.push({ version, since: performance.timeOrigin + performance.now() });
  if (seen.length > VERSIONS_MAX) seen.splice(1, 1);
}

/** See the head of this file; it is kept in a keyspace of this name. @throws `INVALID_OPTION` */
export function componentCache(name: string, options: PartOptions = {}): ComponentCache {
  const cache = new NextCache(name, options);
  const versions = new Map<string, Seen[]>();
  /** Stands in for those of keys that were forgotten. */
  const ofAnyKey: Seen[] = [];
  const underWay = new Map<string, Promise<unknown>>();

  function remember(key: string, version: number): void {
    const seen = versions.get(key) ?? [];
    note(seen, version);
    note(ofAnyKey, version);
    versions.delete(key);
    versions.set(key, seen);
    const [oldest = key] = versions.keys();
    if (versions.size > KEYS_MAX) versions.delete(oldest);
  }

  /** Resolves once the next request for the key is to wait no longer: where nobody answers, before all is stored. */
  async function keep(
    key: string,
    pending: Promise<ComponentEntry>,
  ): Promise<{ readonly storing?: Promise<void> }> {
    const seen = [...(versions.size < KEYS_MAX ? [] : ofAnyKey), ...(versions.get(key) ?? [])];
    const { value, ...entry } = await pending;
    // Next.js may call when all is made: other requests have looked for the key meanwhile.
    const version = (seen.findLast(({ since }) => since <= entry.timestamp) ?? seen[0])?.version;
    // What broke off is made anew for the next request; Next.js tells of the reason.
    const bytes = await new Response(value).arrayBuffer().catch(() => null);
    const { tags, expire } = entry;
    // Without a life it is for one request.
    if (bytes === null || expire === 0) return {};
    const storing = cache.set(key, { content: serialize([entry, bytes]), tags, version, expire });
    await briefly(storing);
    return { storing };
  }

  return {
    async get(key, softTags) {
      await underWay.get(key);
      const { content, isStale, version } = await cache.get(key, softTags);
      remember(key, version);
      if (content === undefined) return undefined;
      const [entry, bytes] = deserialize(content);
      const revalidate = isStale ? -1 : entry.revalidate;
      return { ...entry, revalidate, value: new Blob([bytes]).stream() };
    },
    async set(key, pending) {
      const kept = cache.beforeClose(keep(key, pending));
      const ended = kept.catch(() => undefined);
      underWay.set(key, ended);
      await ended;
      if (underWay.get(key) === ended) underWay.delete(key);
      await (await kept).storing;
    },
    updateTags: (tags, durations) =>
      cache.revalidate(tags, durations && (durations.expire ?? Infinity)),
    refreshTags: async () => undefined,
    getExpiration: async () => Number.POSITIVE_INFINITY,
  };
}
