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
/** As long as such a call takes where nobody answers: no request waits longer for anything else. */
const WAIT_MS = 500;
/** The node was activated again, or the keyspace removed. No program can open it again in place of the cache. */
const TO_OPEN: ReadonlySet<string> = new Set(["MODULE_NOT_BOUND", "NO_SUCH_KEYSPACE"]);
/** Where marks cannot be read, any of them may come after what is computed now. */
const NONE: Found = { version: 0 };
const UNMARKED: Standing = { type: "standing", last: 0, gone: 0, stale: 0 };

/** See the head of this file. Its keyspace is opened when it is first used: Next.js loads it before there is a node. */
export class NextCache {
  private readonly open: () => Promise<NextCacheKeyspace>;
  private opened: Promise<NextCacheKeyspace> | undefined;
  /** Set while `opened` has resolved. */
  private keyspace: NextCacheKeyspace | undefined;
  private hadNode = false;
  private isBinding = false;

  /** @throws `INVALID_OPTION` */
  constructor(name: string, options: PartOptions) {
    checkOptions(options, ["kv", "policy"]);
    this.open = () => openPart(name, nextCacheModule, options);
  }

  /** What a key has, as its own tags and further ones let it pass; nothing where the cache is out of reach. */
  async get(key: string, tags: readonly string[]): Promise<Found> {
    if (isBuilding()) return NONE;
    try {
      if (this.keyspace === undefined) await briefly(this.opening());
      if (this.keyspace === undefined) return NONE;
      return await look(this.keyspace, shortened(key), tags);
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
      await this.write(async (keyspace) => {
        const known = version ?? (await standing(keyspace, [])).last;
        const entry: NextCacheEntry = { type: "entry", content, tags, version: known };
        await keyspace.command(shortened(key), { type: "set", entry, lifetime });
      });
    } catch (error) {
      this.checkPassing(error);
    }
  }

  /** Has all be gone that has one of these tags: at once, or stale first, and gone after so many seconds. */
  async revalidate(tags: readonly string[], seconds?: number): Promise<void> {
    const after = seconds === undefined ? {} : { after: seconds * 1000 };
    await this.write((keyspace) => keyspace.command(MARKS, { type: "mark", tags, ...after }));
  }

  /** As `Keyspace.beforeClose`, once the keyspace is open. */
  beforeClose<T>(call: Promise<T>): Promise<T> {
    return this.keyspace?.beforeClose(call) ?? call;
  }

  private write(work: (keyspace: NextCacheKeyspace) => Promise<unknown>): Promise<void> {
    return this.beforeClose(this.withKeyspace(work));
  }

  /** Does something with the keyspace, and once more if that has to be opened again. */
  private async withKeyspace(
    work: (keyspace: NextCacheKeyspace) => Promise<unknown>,
  ): Promise<void> {
    try {
      await work(await this.opening());
    } catch (error) {
      if (!this.forgetAfter(error)) throw error;
      await work(await this.opening());
    }
  }

  private opening(): Promise<NextCacheKeyspace> {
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

  /** Has the next call open the keyspace, if an error says that it must. Whether it does. */
  private forgetAfter(error: unknown): boolean {
    if (!(error instanceof RaftKVError)) return false;
    if (error.action === "retry") this.bindAgain();
    if (!TO_OPEN.has(error.code)) return false;
    if (this.keyspace !== undefined) this.opened = undefined;
    this.keyspace = undefined;
    return true;
  }

  /** Nobody may lead because nodes that are active again lack the code. Meanwhile other shards go on serving. */
  private bindAgain(): void {
    if (this.keyspace === undefined || this.isBinding) return;
    this.isBinding = true;
    const over = () => {
      this.isBinding = false;
    };
    this.open().then(over, over);
  }

  /** Requests go on without a cache, but not in a program that never had a node. @throws all other errors */
  private checkPassing(error: unknown): void {
    if (this.forgetAfter(error)) return;
    const { action, code } = error instanceof RaftKVError ? error : {};
    const wasClosed = action === "reopen" || (code === "NOT_ACTIVE" && this.hadNode);
    if (action !== "retry" && !wasClosed) throw error;
  }
}

/** Waits for something as long as a request may. It goes on, and a later failure is nobody's concern. */
export function briefly(work: Promise<unknown>): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(resolve, WAIT_MS);
    void work.then(resolve, reject).finally(() => clearTimeout(timer));
  });
}

async function look(
  keyspace: NextCacheKeyspace,
  key: string,
  tags: readonly string[],
): Promise<Found> {
  const entry = await keyspace.query(key, [], QUICK);
  if (entry?.type !== "entry") return { version: (await standing(keyspace, [])).last };
  const { last, gone, stale } = await standing(keyspace, [...entry.tags, ...tags]);
  if (entry.version < gone) return { version: last };
  return { content: entry.content, isStale: entry.version < stale, version: last };
}

async function standing(keyspace: NextCacheKeyspace, tags: readonly string[]): Promise<Standing> {
  const found = await keyspace.query(MARKS, tags, QUICK);
  return found?.type === "standing" ? found : UNMARKED;
}

function shortened(key: string): string {
  return key.length > KEY_LENGTH_MAX ? createHash("sha256").update(key).digest("hex") : key;
}

/** `next build` renders pages in processes that have no node. */
function isBuilding(): boolean {
  return process.env.NEXT_PHASE === "phase-production-build";
}
