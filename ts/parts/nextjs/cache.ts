/** The tag-aware cache shared by the two Next.js adapters. */
import { createHash } from "node:crypto";
import { copyOptions } from "../../base/copy-options.ts";
import { checkOptions } from "../../base/validation.ts";
import { type CallOptions, type Keyspace, RaftKVError } from "../../node/core-api.ts";
import { type LocalReadsOptions, openPart } from "../part.ts";
import {
  type NextCacheCommand,
  type NextCacheEntry,
  type NextCacheKey,
  nextCacheModule,
  REVALIDATIONS,
  type TagStatus,
  timeOf,
} from "./module.ts";

type NextCacheKeyspace = Keyspace<
  NextCacheKey,
  NextCacheCommand,
  boolean | null,
  readonly string[],
  NextCacheEntry | TagStatus
>;

/** The result of a lookup. */
export interface NextCacheLookup {
  /** `undefined` on a miss. */
  readonly content?: Uint8Array | undefined;
  /** Whether the content may be served only until it is regenerated. */
  readonly isStale?: boolean;
  /** The version to pass to `set` for content computed after this lookup. */
  readonly version: number;
  /** Whether the miss is due to an outage. */
  readonly isUnreachable?: boolean;
}

/** Whether a prerendered page may be served: as it is, until it is regenerated, or not at all. */
export type Freshness = "fresh" | "stale" | "expired";

/** An entry to store. */
export interface NewEntry {
  readonly content: Uint8Array;
  readonly tags: readonly string[];
  /** The version from the `get` that preceded the computation, if there was one. */
  readonly version: number | undefined;
  /** The TTL in seconds. */
  readonly expire: number | undefined;
  /** Whether it replaces a prerendered page, which must not return once this entry is gone. */
  readonly replacesPrerendered?: boolean;
}

/** The maximum TTL, which also clears out the entries of earlier builds. */
const LIFETIME_MS_MAX = 30 * 86_400_000;
/** Longer keys are hashed. Keys can contain function arguments of any length. */
const KEY_LENGTH_MAX = 1_000;
/** Rendering the page is faster than waiting for a new leader. */
const NO_RETRY: CallOptions = { retry: 0 };
/** The longest that a request waits, equal to the timeout of a call without retries. */
const WAIT_MS = 500;
/**
 * Errors after a node restart or keyspace removal. The application cannot reopen the keyspace, so
 * the cache does.
 */
const REOPEN_CODES: ReadonlySet<string> = new Set(["MODULE_NOT_BOUND", "NO_SUCH_KEYSPACE"]);
/** Version 0: when revalidations are unreadable, any of them may postdate the computation. */
const MISS: NextCacheLookup = { version: 0, isUnreachable: true };
const NOT_REVALIDATED: TagStatus = {
  type: "standing",
  last: 0,
  gone: 0,
  stale: 0,
  goneTime: 0,
  staleTime: 0,
};

/**
 * Stores entries that expire or become stale when their tags are revalidated. The keyspace is
 * opened on first use, because Next.js loads the cache before a node exists.
 */
export class NextCache {
  private readonly open: () => Promise<NextCacheKeyspace>;
  private opened: Promise<NextCacheKeyspace> | undefined;
  /** Set while `opened` has resolved. */
  private keyspace: NextCacheKeyspace | undefined;
  private hadNode = false;
  private isBinding = false;

  /** @throws `INVALID_OPTION` */
  constructor(name: string, options: LocalReadsOptions) {
    checkOptions(options, ["kv", "policy", "localReads"]);
    const own = copyOptions(options);
    this.open = () => openPart(name, nextCacheModule, own, ["localReads"]);
  }

  /** Reads an entry, checking its own tags and `tags`. An unreachable cache is a miss. */
  async get(key: string, tags: readonly string[]): Promise<NextCacheLookup> {
    if (isBuilding()) return MISS;
    try {
      if (this.keyspace === undefined) await waitBriefly(this.ensureOpen());
      if (this.keyspace === undefined) return MISS;
      return await lookUp(this.keyspace, storageKey(key), tags);
    } catch (error) {
      this.rethrowIfPermanent(error);
      return MISS;
    }
  }

  /** Checks a page that was prerendered at a time. `undefined` if the cache is unreachable. */
  async freshness(
    key: string,
    tags: readonly string[],
    builtAt: number,
  ): Promise<Freshness | undefined> {
    const { keyspace } = this;
    if (keyspace === undefined) return undefined;
    try {
      const [replaced, { gone, goneTime, stale, staleTime }] = await Promise.all([
        isReplaced(keyspace, key),
        readTagStatus(keyspace, tags),
      ]);
      if (replaced || timeOf(gone, goneTime) > builtAt) return "expired";
      return timeOf(stale, staleTime) > builtAt ? "stale" : "fresh";
    } catch (error) {
      this.rethrowIfPermanent(error);
      return undefined;
    }
  }

  /** Stores an entry. Does nothing if the cache is unreachable. */
  async set(key: string, given: NewEntry): Promise<void> {
    if (isBuilding()) return;
    const { content, version, expire, replacesPrerendered = false } = given;
    const tags = copyOptions(given.tags);
    const lifetime = Math.min((expire ?? Number.POSITIVE_INFINITY) * 1000, LIFETIME_MS_MAX);
    try {
      await this.write(async (keyspace) => {
        const known = version ?? (await readTagStatus(keyspace, [])).last;
        if (replacesPrerendered && !(await isReplaced(keyspace, key)))
          await keyspace.command(REVALIDATIONS, { type: "mark", tags: [replacedTag(key)] });
        const entry: NextCacheEntry = { type: "entry", content, tags, version: known };
        await keyspace.command(storageKey(key), { type: "set", entry, lifetime });
      });
    } catch (error) {
      this.rethrowIfPermanent(error);
    }
  }

  /** Expires entries with any of these tags, immediately or after being stale for `seconds`. */
  async revalidate(given: readonly string[], seconds?: number): Promise<void> {
    const tags = copyOptions(given);
    const after = seconds === undefined ? {} : { after: seconds * 1000 };
    await this.write((keyspace) =>
      keyspace.command(REVALIDATIONS, { type: "mark", tags, ...after }),
    );
  }

  /** As `Keyspace.beforeClose`, once the keyspace is open. */
  beforeClose<T>(call: Promise<T>): Promise<T> {
    return this.keyspace?.beforeClose(call) ?? call;
  }

  private write(work: (keyspace: NextCacheKeyspace) => Promise<unknown>): Promise<void> {
    return this.beforeClose(this.withKeyspace(work));
  }

  /** Runs `work`, and retries once if the keyspace has to be reopened. */
  private async withKeyspace(
    work: (keyspace: NextCacheKeyspace) => Promise<unknown>,
  ): Promise<void> {
    try {
      await work(await this.ensureOpen());
    } catch (error) {
      if (!this.resetIfUnbound(error)) throw error;
      await work(await this.ensureOpen());
    }
  }

  private ensureOpen(): Promise<NextCacheKeyspace> {
    this.opened ??= this.open().then(
      (keyspace) => {
        this.keyspace = keyspace;
        this.hadNode = true;
        return keyspace;
      },
      (error) => {
        this.opened = undefined;
        throw error;
      },
    );
    return this.opened;
  }

  /** Returns whether the error requires reopening the keyspace, and drops the handle if so. */
  private resetIfUnbound(error: unknown): boolean {
    if (!(error instanceof RaftKVError)) return false;
    if (error.action === "retry") this.bindAgain();
    if (!REOPEN_CODES.has(error.code)) return false;
    if (this.keyspace !== undefined) this.opened = undefined;
    this.keyspace = undefined;
    return true;
  }

  /**
   * Binds the module again: a shard may have no leader because restarted nodes lack it. The handle
   * is kept so that other shards continue to serve.
   */
  private bindAgain(): void {
    if (this.keyspace === undefined || this.isBinding) return;
    this.isBinding = true;
    const over = () => {
      this.isBinding = false;
    };
    this.open().then(over, over);
  }

  /**
   * Ignores outages, so that requests proceed uncached. Never having had a node is an error, except
   * under `next dev`, which runs `generateStaticParams` in a process without `instrumentation.js`.
   */
  private rethrowIfPermanent(error: unknown): void {
    if (this.resetIfUnbound(error)) return;
    const { action, code } = error instanceof RaftKVError ? error : {};
    if (code === "NOT_ACTIVE" && process.env.NODE_ENV === "development") return;
    const wasClosed = action === "reopen" || (code === "NOT_ACTIVE" && this.hadNode);
    if (action !== "retry" && !wasClosed) throw error;
  }
}

/** Waits for `work` for at most `WAIT_MS`. The work continues, and a later failure is ignored. */
export function waitBriefly(work: Promise<unknown>): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(resolve, WAIT_MS);
    void work.then(resolve, reject).finally(() => clearTimeout(timer));
  });
}

async function lookUp(
  keyspace: NextCacheKeyspace,
  key: string,
  tags: readonly string[],
): Promise<NextCacheLookup> {
  const entry = await keyspace.query(key, [], NO_RETRY);
  if (entry?.type !== "entry") return { version: (await readTagStatus(keyspace, [])).last };
  const { last, gone, stale } = await readTagStatus(keyspace, [...entry.tags, ...tags]);
  if (entry.version < gone) return { version: last };
  return { content: entry.content, isStale: entry.version < stale, version: last };
}

async function readTagStatus(
  keyspace: NextCacheKeyspace,
  tags: readonly string[],
): Promise<TagStatus> {
  const found = await keyspace.query(REVALIDATIONS, tags, NO_RETRY);
  return found?.type === "standing" ? found : NOT_REVALIDATED;
}

/** Revalidations outlive entries, so a tag records that a prerendered page was replaced. */
function replacedTag(key: string): string {
  return `raft-kv replaced ${storageKey(key)}`;
}

async function isReplaced(keyspace: NextCacheKeyspace, key: string): Promise<boolean> {
  return (await readTagStatus(keyspace, [replacedTag(key)])).stale > 0;
}

function storageKey(key: string): string {
  return key.length > KEY_LENGTH_MAX ? createHash("sha256").update(key).digest("hex") : key;
}

/** `next build` renders pages in processes that have no node. */
export function isBuilding(): boolean {
  return process.env.NEXT_PHASE === "phase-production-build";
}
