/** What the caches for Next.js have in common: entries that are gone, or stale, once their tags are revalidated. */
import { createHash } from "node:crypto";
import { type CallOptions, type Keyspace, RaftKVError } from "../index.ts";
import { checkOptions } from "./given.ts";
import {
  MARKS,
  type NextCacheCommand,
  type NextCacheEntry,
  type NextCacheKey,
  nextCacheModule,
  type Standing,
} from "./next-cache-module.ts";
import { openPart, type PartOptions } from "./part.ts";

type NextCacheKeyspace = Keyspace<
  NextCacheKey,
  NextCacheCommand,
  null,
  readonly string[],
  NextCacheEntry | Standing
>;

/** What is found under a key. */
export interface Found {
  /** `undefined`: nothing, or it is gone. */
  readonly content?: Uint8Array | undefined;
  /** Whether it may only be used until there is another one. */
  readonly isStale?: boolean;
  /** For `set`, with what is computed from now on. */
  readonly version: number;
}

/** What is set. */
export interface Computed {
  readonly content: Uint8Array;
  readonly tags: readonly string[];
  /** What `get` had found before this was computed; `undefined`: it was not asked. */
  readonly version: number | undefined;
  /** In seconds. */
  readonly expire: number | undefined;
}

/** Entries are kept no longer, also those of earlier builds. */
const LIFETIME_MS_MAX = 30 * 86_400_000;
/** Keys with the arguments of a function can be as long as these: longer ones are known by their hashes. */
const KEY_LENGTH_MAX = 1_000;
/** Who waits for a new leader could have rendered the page. */
const QUICK: CallOptions = { retry: 0 };
/** Where marks cannot be read, any of them may come after what is computed now. */
const NONE: Found = { version: 0 };
const UNMARKED: Standing = { type: "standing", last: 0, gone: 0, stale: 0 };

/** See the head of this file. Its keyspace is opened when it is first used: Next.js loads it before there is a node. */
export class NextCache {
  private readonly open: () => Promise<NextCacheKeyspace>;
  private opened: Promise<NextCacheKeyspace> | undefined;

  /** @throws `INVALID_OPTION` */
  constructor(name: string, options: PartOptions) {
    checkOptions(options, ["kv", "policy"]);
    this.open = () => openPart(name, nextCacheModule, options);
  }

  /** What a key has, as its own tags and further ones let it pass; nothing where the cache is out of reach. */
  async get(key: string, tags: readonly string[]): Promise<Found> {
    if (isBuilding()) return NONE;
    try {
      return await this.look(shortened(key), tags);
    } catch (error) {
      this.checkPassing(error);
      return NONE;
    }
  }

  /** Keeps something, unless the cache is out of reach. */
  async set(key: string, { content, tags, version, expire }: Computed): Promise<void> {
    if (isBuilding()) return;
    const lifetime = Math.min((expire ?? Number.POSITIVE_INFINITY) * 1000, LIFETIME_MS_MAX);
    try {
      const known = version ?? (await this.standing([])).last;
      const entry: NextCacheEntry = { type: "entry", content, tags, version: known };
      await (await this.keyspace()).command(shortened(key), { type: "set", entry, lifetime });
    } catch (error) {
      this.checkPassing(error);
    }
  }

  /** Has all be gone that has one of these tags: at once, or stale first, and gone after so many seconds. */
  async revalidate(tags: readonly string[], seconds?: number): Promise<void> {
    const after = seconds === undefined ? {} : { after: seconds * 1000 };
    await (await this.keyspace()).command(MARKS, { type: "mark", tags, ...after });
  }

  private async look(key: string, tags: readonly string[]): Promise<Found> {
    const entry = await (await this.keyspace()).query(key, [], QUICK);
    if (entry?.type !== "entry") return { version: (await this.standing([])).last };
    const { last, gone, stale } = await this.standing([...entry.tags, ...tags]);
    if (entry.version < gone) return { version: last };
    return { content: entry.content, isStale: entry.version < stale, version: last };
  }

  private async standing(tags: readonly string[]): Promise<Standing> {
    const standing = await (await this.keyspace()).query(MARKS, tags, QUICK);
    return standing?.type === "standing" ? standing : UNMARKED;
  }

  private keyspace(): Promise<NextCacheKeyspace> {
    this.opened ??= this.open().catch((error) => {
      this.opened = undefined;
      throw error;
    });
    return this.opened;
  }

  /** Requests go on without a cache, but not in a program that never had a node. @throws all other errors */
  private checkPassing(error: unknown): void {
    const { action, code } = error instanceof RaftKVError ? error : {};
    const wasClosed = action === "reopen" || (code === "NOT_ACTIVE" && this.opened !== undefined);
    if (action !== "retry" && !wasClosed) throw error;
  }
}

function shortened(key: string): string {
  return key.length > KEY_LENGTH_MAX ? createHash("sha256").update(key).digest("hex") : key;
}

/** `next build` renders pages in processes that have no node. */
function isBuilding(): boolean {
  return process.env.NEXT_PHASE === "phase-production-build";
}
