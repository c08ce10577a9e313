/** A shared cache with TTLs, tags and stampede protection. */

import { randomUUID } from "node:crypto";
import { copyArgument } from "../../base/codec/argument.ts";
import {
  checkArguments,
  checkDuration,
  checkOptions,
  checkString,
  invalidOption,
} from "../../base/validation.ts";
import { guardArguments } from "../../calls/argument-guards.ts";
import { copyValue, RaftKVError } from "../../node/core-api.ts";
import { type LocalReadsOptions, openPart } from "../part.ts";
import { PendingByKey } from "../pending-by-key.ts";
import { UniqueIds } from "../unique-ids.ts";
import { CacheEvictor, type CacheSize } from "./eviction.ts";
import { type Lease, takeLease, waitForLeaseEnd } from "./leases.ts";
import {
  type CacheCommand,
  type CacheKeyspace,
  type CacheLookup,
  cacheModule,
  type Entry,
} from "./module.ts";
import { type Computed, type FetchPermit, SingleFlight } from "./single-flight.ts";

/** Options of {@link openCache}. */
export interface CacheOptions extends LocalReadsOptions {
  /** The default TTL of entries, in milliseconds. */
  readonly lifetime: number;
  /**
   * Milliseconds after which another process takes over a computation whose process has stopped
   * responding. Default: 10,000.
   */
  readonly lease?: number | undefined;
  /**
   * The approximate number of entries above which the least recently used are evicted. Each tag
   * counts as an entry. Default: unlimited.
   *
   * Eviction stops at 80% of the limit, and invalidates the entries of an evicted tag. From 10%
   * over it, `set` and `wrap` wait for eviction after they write. A read counts as a use only if
   * the cache is at least half full and the reading process also writes to it.
   */
  readonly maxEntries?: number | undefined;
  /**
   * Like `maxEntries`, for the total bytes of keys and values. A larger entry is rejected. Entries
   * written before the cache had a limit count as one byte and are evicted first.
   */
  readonly maxBytes?: number | undefined;
}

/** Options of one cache entry. */
export interface CacheEntryOptions {
  /** The TTL in milliseconds. Default: the cache's `lifetime`. */
  readonly lifetime?: number | undefined;
  /** Tags by which `invalidate` can invalidate the entry. */
  readonly tags?: readonly string[] | undefined;
}

interface EntrySettings {
  readonly lifetime: number;
  readonly tags: readonly string[];
}

const LEASE_MS = 10_000;
/** After waiting out this many leases of other processes, a call computes the value itself. */
const REFUSALS_MAX = 2;
/** After this many misses in a row, `wrap` asks for the lease without looking the key up first. */
const COLD_MISSES_MIN = 32;
/** Tags outlive their entries by half to all of this time, so few writes have to renew them. */
const TAG_MS = 86_400_000;
/** Error codes that mean the value can never be cached. */
const UNCACHEABLE_CODES: ReadonlySet<string> = new Set(["DATA_CLONE", "INVALID_ARGUMENT"]);

/**
 * A cache shared by all processes. While one process computes an entry, the others wait for its
 * result. Created by {@link openCache}.
 */
export class Cache {
  private readonly keyspace: CacheKeyspace;
  private readonly lifetime: number;
  private readonly lease: number;
  private readonly evictor: CacheEvictor | undefined;
  private readonly ids = new UniqueIds();
  private readonly singleFlight = new SingleFlight();
  /** The leases that `wrap` has taken on empty keys since it last met an entry or a refusal. */
  private misses = 0;
  /** Tag queries that have not been sent yet, by query and tag. */
  private readonly tagQueries = {
    version: new Map<string, Promise<CacheLookup | undefined>>(),
    use: new Map<string, Promise<CacheLookup | undefined>>(),
  };
  /** The last unsent write of each key. */
  private readonly unsent = new PendingByKey();
  /** Per tag, resolves when all version lookups started so far have finished. */
  private readonly tagging = new PendingByKey();

  /** @internal Created by `openCache`. */
  constructor(keyspace: CacheKeyspace, lifetime: number, lease: number, limit?: CacheSize) {
    this.keyspace = keyspace;
    this.evictor = limit && new CacheEvictor(keyspace, limit);
    this.lifetime = lifetime;
    this.lease = lease;
  }

  /**
   * Reads an entry.
   *
   * @param key - A non-empty string.
   * @returns The value, or `undefined` on a miss.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.query`.
   */
  async get<Value = unknown>(key: string): Promise<Value | undefined> {
    const { entry } = await this.lookUp(checkString("key", key));
    return entry?.value as Value | undefined;
  }

  /**
   * Stores a value. Unlike `wrap`, this cannot detect that a tag was invalidated while the value
   * was being computed.
   *
   * @param key - A non-empty string.
   * @param value - The value to cache.
   * @param options - The entry's TTL and tags.
   * @throws `INVALID_ARGUMENT` if the entry exceeds `maxBytes`.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.command`.
   */
  async set(key: string, value: unknown, options?: CacheEntryOptions): Promise<void> {
    checkString("key", key);
    const { lifetime, tags } = this.resolveOptions(options);
    const size = this.evictor?.sizeOf(key, value);
    const isSentNow = tags.length === 0 && this.unsent.last(key) === undefined;
    const own = isSentNow ? value : copyArgument(value);
    const set = (versions: Entry["tags"]) =>
      ({ type: "set", entry: entryOf(this.ids.next(), own, versions), lifetime, size }) as const;
    try {
      await this.change(key, tags.length === 0 ? set([]) : this.versions(tags, lifetime).then(set));
    } catch (error) {
      await this.recordFailedWrite(tags, error);
      throw error;
    }
    await this.recordWrite(tags, size);
  }

  /**
   * Deletes an entry. The result of a computation in progress for it is not stored.
   *
   * @param key - The entry's key.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.command`.
   */
  async delete(key: string): Promise<void> {
    await this.change(checkString("key", key), { type: "remove" });
  }

  /**
   * Atomically invalidates all entries with a tag.
   *
   * @param tag - A tag passed to `set` or `wrap`.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.command`.
   */
  async invalidate(tag: string): Promise<void> {
    const remove = () => this.keyspace.command(["tag", tag], { type: "remove" });
    // Wait for earlier `set` calls, which would otherwise recreate the tag.
    const tagging = this.tagging.last(checkString("tag", tag));
    await (tagging === undefined ? remove() : this.keyspace.beforeClose(tagging.then(remove)));
  }

  /** Deletes all entries. Entries written concurrently may remain. */
  async clear(): Promise<void> {
    const clear = () => this.keyspace.commandOnAllKeys({ type: "clear" });
    const unsent = this.unsent.all();
    await (unsent === undefined ? clear() : this.keyspace.beforeClose(unsent.then(clear)));
  }

  /**
   * Returns the cached value, computing it on a miss. One caller in the cluster computes while the
   * others wait. If its process dies or `compute` throws, another caller takes over.
   *
   * If the key is set, deleted or invalidated during `compute`, the result is not cached. It only
   * goes to this process's callers from before the computation began.
   *
   * @param key - A non-empty string.
   * @param compute - Produces the value. If it throws, only this call rejects.
   * @param options - The entry's TTL and tags.
   * @returns The cached or computed value.
   * @throws `INVALID_ARGUMENT` if the entry exceeds `maxBytes`.
   * @throws `OVERLOADED` if too many calls are waiting for the key.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.command`.
   */
  async wrap<Value>(
    key: string,
    compute: () => Value | Promise<Value>,
    options?: CacheEntryOptions,
  ): Promise<Value> {
    checkString("key", key);
    if (typeof compute !== "function")
      throw invalidOption("The compute argument", compute, "a function");
    const settings = this.resolveOptions(options);
    const calledAt = this.singleFlight.nextSequence();
    let permit: FetchPermit | undefined;
    let computed: Computed | undefined;
    try {
      if (this.misses >= COLD_MISSES_MIN) permit = this.singleFlight.take(key);
      if (permit !== undefined) {
        const lease = await this.takeLease(key, null, false).catch(rethrowIfUncertain);
        if (lease !== null) return await this.compute(key, lease, compute, settings, permit);
      }
      for (let refusals = 0; ;) {
        const { entry, stale } = await this.lookUp(key);
        if (entry !== undefined || stale !== null) this.misses = 0;
        if (entry !== undefined) return entry.value as Value;
        if (computed !== undefined) return copyValue(computed.value) as Value;
        permit ??= this.singleFlight.take(key);
        if (permit === undefined) {
          // The other call's result may already be outdated, so look the key up again.
          const outcome = await this.singleFlight.wait(key, calledAt);
          if (outcome !== undefined && "value" in outcome) computed = outcome;
          else permit = outcome;
          continue;
        }
        const lease = await this.takeLease(key, stale, refusals++ === REFUSALS_MAX);
        if (lease !== null) return await this.compute(key, lease, compute, settings, permit);
        await waitForLeaseEnd(this.keyspace, key);
      }
    } finally {
      permit?.end();
    }
  }

  private async takeLease(
    key: string,
    stale: string | null,
    insists: boolean,
  ): Promise<Lease | null> {
    const wanted = { id: this.ids.next(), stale, lifetime: this.lease, insists };
    let lease: Lease | null = null;
    try {
      lease = await takeLease(this.keyspace, key, wanted);
      return lease;
    } finally {
      this.misses = lease === null ? 0 : this.misses + 1;
    }
  }

  /** Sends a key's writes in call order, even if one must fetch tag versions first. */
  private change(key: string, command: CacheCommand | Promise<CacheCommand>): Promise<unknown> {
    const before = this.unsent.last(key);
    if (before === undefined && "type" in command) return this.keyspace.command(key, command);
    const ready = Promise.allSettled([before, command]).then(() => command);
    const sent = ready.then((known) => this.keyspace.command(key, known));
    this.unsent.add(key, ready);
    return this.keyspace.beforeClose(sent);
  }

  /** Accounts for a written entry and for the tags that it may have created. */
  private recordWrite(tags: readonly string[], bytes = 0): Promise<void> | undefined {
    return this.evictor?.recordWrite({ entries: 1 + tags.length, bytes });
  }

  /** Accounts for the tags of a failed write. During an outage, does not wait for eviction. */
  private async recordFailedWrite(tags: readonly string[], error: unknown): Promise<void> {
    if (tags.length === 0) return;
    const checking = this.evictor?.recordWrite({ entries: tags.length, bytes: tags.length });
    if (!(error instanceof RaftKVError && error.action === "retry")) await checking;
  }

  /** Returns the key's entry or, in `stale`, the id of an invalidated one. */
  private async lookUp(
    key: string,
  ): Promise<{ readonly entry?: Entry; readonly stale: string | null }> {
    const kept = (await this.keyspace.query(key, null))?.kept;
    if (kept?.type !== "entry") return { stale: null };
    if (kept.tags.length > 0 && !(await this.areCurrent(kept.tags))) return { stale: kept.id };
    this.evictor?.recordRead(key, kept);
    return { entry: kept, stale: null };
  }

  private async areCurrent(tags: Entry["tags"]): Promise<boolean> {
    const results = tags.map(async ([name, version]) => {
      const tag = (await this.tag(name, "version"))?.kept;
      return tag?.type === "tag" && tag.version === version;
    });
    return (await Promise.all(results)).every(Boolean);
  }

  /** Reads a tag. Calls share a query only until it is sent, or they could miss an invalidation. */
  private tag(name: string, query: "version" | "use"): Promise<CacheLookup | undefined> {
    const unsent = this.tagQueries[query];
    let found = unsent.get(name);
    if (found === undefined) {
      found = Promise.resolve().then(async () => {
        unsent.delete(name);
        const tag = await this.keyspace.query(["tag", name], query);
        if (tag?.kept.type === "tag") this.evictor?.recordRead(["tag", name], tag.kept);
        return tag;
      });
      unsent.set(name, found);
    }
    return found;
  }

  private async compute<Value>(
    key: string,
    { id, hold, release, done }: Lease,
    compute: () => Value | Promise<Value>,
    { lifetime, tags }: EntrySettings,
    permit: FetchPermit,
  ): Promise<Value> {
    const stop = hold(permit.pass);
    try {
      // Read the versions first, so that an invalidation during `compute` applies to its result.
      const versions = tags.length === 0 ? [] : await this.versions(tags, lifetime);
      const begunAt = this.singleFlight.nextSequence();
      const value = await compute();
      const entry = entryOf(id, value, versions);
      const size = this.evictor?.sizeOf(key, value);
      await this.keyspace
        .command(key, { type: "fill", entry, lifetime, size })
        .catch(rethrowIfPermanent);
      done();
      this.singleFlight.share(key, begunAt, value);
      permit.end();
      await this.recordWrite(tags, size);
      return value;
    } catch (error) {
      release();
      permit.pass();
      await this.recordFailedWrite(tags, error);
      throw error;
    } finally {
      stop();
    }
  }

  /** Returns the tags' versions and ensures that the tags outlive an entry with this TTL. */
  private versions(tags: readonly string[], lifetime: number): Promise<Entry["tags"]> {
    const { tagging } = this;
    const versions = tags.map(async (name) => {
      const version = this.version(name, lifetime);
      // Drop the results, or each promise would retain all earlier ones.
      const all = Promise.allSettled([tagging.last(name), version]).then(() => undefined);
      tagging.add(name, all);
      return [name, await version] as const;
    });
    return Promise.all(versions);
  }

  private async version(name: string, lifetime: number): Promise<string> {
    const found = await this.tag(name, "use");
    if (found?.kept.type === "tag" && (found.left ?? 0) >= lifetime + TAG_MS / 2)
      return found.kept.version;
    const retention = { lifetime: lifetime + TAG_MS, size: this.evictor && 1 };
    const needed = { type: "tag", version: randomUUID(), ...retention } as const;
    return String(await this.keyspace.command(["tag", name], needed));
  }

  private resolveOptions(options?: CacheEntryOptions): EntrySettings {
    if (options === undefined) return { lifetime: this.lifetime, tags: [] };
    checkOptions(options, ["lifetime", "tags"]);
    const { lifetime = this.lifetime, tags = [] } = options;
    if (!Array.isArray(tags)) throw invalidOption("The option tags", tags, "an array of names");
    const names = tags.map((tag) => checkString("tag", tag));
    return { lifetime: checkDuration("lifetime", lifetime), tags: [...new Set(names)] };
  }
}

guardArguments(Cache, "cache", {
  get: "key",
  set: "key, value, options",
  delete: { takes: "key", remedy: "Call it once for each key.", isHandler: true },
  invalidate: { takes: "tag", remedy: "Call it once for each tag.", isHandler: true },
  clear: {
    takes: "",
    remedy: "To remove only some entries, tag them and call invalidate(tag).",
    isHandler: true,
  },
  wrap: "key, compute, options",
});

/**
 * Opens a cache shared by all processes.
 *
 * @param name - The name of the keyspace that stores the data.
 * @param options - The default TTL, size limits and node.
 * @returns The cache.
 * @throws `INVALID_OPTION` if an option is invalid, and the errors of `openKeyspace`.
 * @example
 * ```ts
 * const cache = await openCache("prices", { lifetime: 60_000 });
 * const price = await cache.wrap("lamp", () => loadPrice("lamp"), { tags: ["catalog"] });
 * ```
 */
export async function openCache(name: string, options: CacheOptions): Promise<Cache> {
  checkArguments(arguments, "openCache(name, options)");
  const own = ["lifetime", "lease", "maxEntries", "maxBytes", "localReads"];
  checkOptions(options, ["kv", "policy", ...own]);
  const lifetime = checkDuration("lifetime", options.lifetime);
  const lease = checkDuration("lease", options.lease ?? LEASE_MS);
  const entries = checkLimit("maxEntries", options.maxEntries);
  const bytes = checkLimit("maxBytes", options.maxBytes);
  const limit = Number.isFinite(Math.min(entries, bytes)) ? { entries, bytes } : undefined;
  return new Cache(await openPart(name, cacheModule, options, own), lifetime, lease, limit);
}

function checkLimit(name: string, limit = Number.POSITIVE_INFINITY): number {
  if (limit === Number.POSITIVE_INFINITY || (Number.isInteger(limit) && limit >= 1)) return limit;
  throw invalidOption(`The option ${name}`, limit, "a whole number of 1 or more");
}

function entryOf(id: string, value: unknown, tags: Entry["tags"]): Entry {
  return { type: "entry", id, value, tags };
}

/** Treats a rejected lease as refused: the key may have an entry, which needs no write. */
function rethrowIfUncertain(error: unknown): null {
  if (error instanceof RaftKVError && error.outcome === "not applied") return null;
  throw error;
}

/** Ignores a temporary failure to store a computed value, which is still valid for the caller. */
function rethrowIfPermanent(error: unknown): void {
  if (!(error instanceof RaftKVError) || UNCACHEABLE_CODES.has(error.code)) throw error;
}
