/** Approximate LRU eviction for a cache with `maxEntries` or `maxBytes`. */

import { randomUUID } from "node:crypto";
import { serialize } from "node:v8";
import { encodeArgument } from "../../base/codec/argument.ts";
import { RaftKVError } from "../../node/core-api.ts";
import { walk } from "../walk.ts";
import { takeLease, waitForLeaseEnd } from "./leases.ts";
import type { CacheKey, CacheKeyspace, UsageTimes } from "./module.ts";

/** The size of a cache, or its limit. */
export interface CacheSize {
  readonly entries: number;
  readonly bytes: number;
}

/** A sampled entry or tag. */
interface Sampled {
  readonly keptAt: number;
  readonly usedAt: number;
  readonly bytes: number;
}

/** A process checks the cache's size after writing this fraction of the limit. */
const CHECK_RATIO = 0.02;
/** Writers wait for the check once this fraction has been written since the previous one. */
const WAIT_RATIO = 0.1;
/** Writers also wait while the cache exceeds this fraction of its limit. */
const FULL_RATIO = 1.1;
const RECHECK_MS = 20;
/** Reads are recorded from this fill level on. */
const FILLING_RATIO = 0.5;
/** Eviction shrinks the cache to this level, leaving slack because each pass visits all keys. */
const TARGET_RATIO = 0.8;
/** A read is recorded only if the entry's last use precedes this quantile of write times. */
const AGED_QUANTILE = 0.75;
/** Sample sizes for the eviction cutoff (accurate to about 3%) and for the age threshold. */
const SAMPLE_KEYS = 256;
const AGED_SAMPLE_KEYS = 32;
/** Maximum number of `use` commands in flight. Further reads are not recorded. */
const TOUCHES_MAX = 1_000;
/** Larger caches evict under a lease, stored under the otherwise invalid empty tag name. */
const UNLEASED_ENTRIES_MAX = 1_000;
const EVICTION_LEASE_KEY: CacheKey = ["tag", ""];
const EVICTION_LEASE_MS = 2_000;
/** After this many consecutive passes by other processes, a process skips its own. */
const REFUSALS_MAX = 3;

/**
 * Keeps a cache within its limits by evicting the least recently used entries.
 *
 * There is no LRU list. Each writing process periodically asks the shards for their size. If the
 * cache is too large, it estimates a last-use cutoff from a sample and removes older entries with a
 * command on all keys. No state is lost when a process crashes.
 *
 * Invariants:
 * - A process writes little more than the headroom found by its last check. Its writers then wait
 *   for the next check, which ends as soon as there is space, even if eviction is still running.
 * - A check that fails or evicts nothing delays writers only for its own duration.
 * - Reads cause no writes until the cache is filling up. After that, an entry's use is recorded at
 *   most once per quarter of the cache that is rewritten.
 */
export class CacheEvictor {
  private readonly keyspace: CacheKeyspace;
  private readonly limit: CacheSize;
  /** Fraction of the limit written since the last check began. The first write triggers a check. */
  private unchecked = CHECK_RATIO;
  /** Fraction of the limit that may be written before writers must wait. */
  private headroom = WAIT_RATIO;
  /** The latest requested check. `next` holds the same promise until the check starts. */
  private last: Promise<void> = Promise.resolve();
  private next: Promise<void> | undefined;
  private evicting: Promise<void> | undefined;
  /** Reads are recorded for entries last used before this time. */
  private agedBefore = 0;
  private readonly touching = new Set<string>();

  /** Use `Infinity` for a dimension without a limit. */
  constructor(keyspace: CacheKeyspace, limit: CacheSize) {
    this.keyspace = keyspace;
    this.limit = limit;
  }

  /**
   * Returns the size that an entry adds to its shard.
   * @throws `INVALID_ARGUMENT` if it exceeds `maxBytes`; `DATA_CLONE` if it cannot be serialized.
   */
  sizeOf(key: string, value: unknown): number {
    const { bytes: limit } = this.limit;
    if (limit === Number.POSITIVE_INFINITY) return 1;
    const bytes = Buffer.byteLength(key) + bytesOf(value);
    if (bytes <= limit) return bytes;
    const message = `The entry takes ${bytes} bytes, but the whole cache is limited to ${limit}. Store a smaller value, or raise maxBytes.`;
    throw new RaftKVError("INVALID_ARGUMENT", message, { outcome: "not applied" });
  }

  /** Records a write. The writer must await the returned promise, which never rejects. */
  recordWrite(amount: CacheSize): Promise<void> | undefined {
    this.unchecked += this.fillRatio(amount);
    if (this.unchecked < Math.min(CHECK_RATIO, this.headroom)) return undefined;
    this.next ??= this.last = this.last.then(async () => {
      this.next = undefined;
      this.unchecked = 0;
      // The write has already succeeded, and a later check makes up for a failed one.
      this.headroom = await this.check().catch(() => WAIT_RATIO);
    });
    return this.unchecked >= this.headroom ? this.next : undefined;
  }

  /** Records a read of an entry or tag. */
  recordRead(key: CacheKey, { usedAt = 0 }: UsageTimes): void {
    const { agedBefore, touching } = this;
    if (usedAt >= agedBefore || touching.size >= TOUCHES_MAX) return;
    const name = JSON.stringify(key);
    if (touching.has(name)) return;
    touching.add(name);
    const noted = () => touching.delete(name);
    this.keyspace.command(key, { type: "use", agedBefore }).then(noted, noted);
  }

  private fillRatio({ entries, bytes }: CacheSize): number {
    return Math.max(entries / this.limit.entries, bytes / this.limit.bytes);
  }

  /** Returns the headroom once there is some, or once eviction stops making progress. */
  private async check(): Promise<number> {
    // A sample can be unrepresentative, so repeat while eviction shrinks the cache.
    for (let before = Number.POSITIVE_INFINITY; ;) {
      const isQuiet = this.evicting === undefined;
      const usage = await this.measure();
      const share = this.fillRatio(usage);
      if (isQuiet && share >= before) return WAIT_RATIO;
      if (isQuiet && share >= FILLING_RATIO) {
        const onEvicted = () => {
          this.evicting = undefined;
        };
        this.evicting = this.evictUnderLease(usage).then(onEvicted, onEvicted);
        before = share;
      }
      if (share < FULL_RATIO) return Math.min(FULL_RATIO - share, WAIT_RATIO);
      this.headroom = 0;
      await Promise.race([this.evicting, new Promise((done) => setTimeout(done, RECHECK_MS))]);
    }
  }

  /** Evicts under a lease: concurrent passes would slow each other and remove the same keys. */
  private async evictUnderLease(usage: CacheSize, refusals = 0): Promise<void> {
    if (usage.entries <= UNLEASED_ENTRIES_MAX || this.fillRatio(usage) <= 1)
      return this.evict(usage);
    if (refusals === REFUSALS_MAX) return;
    const { keyspace } = this;
    const wanted = { id: randomUUID(), lifetime: EVICTION_LEASE_MS };
    const lease = await takeLease(keyspace, EVICTION_LEASE_KEY, wanted);
    if (lease === null) {
      await waitForLeaseEnd(keyspace, EVICTION_LEASE_KEY);
      return this.evictUnderLease(await this.measure(), refusals + 1);
    }
    const stop = lease.hold();
    try {
      await this.evict(await this.measure());
    } finally {
      stop();
      lease.release();
    }
  }

  /** Updates the age threshold and evicts any excess. */
  private async evict(usage: CacheSize): Promise<void> {
    const { sample, part } = await this.sample(
      this.fillRatio(usage) > 1 ? SAMPLE_KEYS : AGED_SAMPLE_KEYS,
    );
    const written = sample.map(({ keptAt }) => keptAt).sort((a, b) => a - b);
    this.agedBefore = written[Math.floor(written.length * AGED_QUANTILE)] ?? 0;
    const usedBy = evictionCutoff(sample, { ...usage, entries: usage.entries * part }, this.limit);
    if (usedBy !== undefined) await this.keyspace.commandOnAllKeys({ type: "trim", usedBy });
  }

  private async measure(): Promise<CacheSize> {
    const shards = await this.keyspace.shards();
    const sum = (of: "keys" | "size") => shards.reduce((all, shard) => all + shard[of], 0);
    return { entries: sum("keys"), bytes: sum("size") };
  }

  /** Samples the first keys in hash order. `part` is the fraction that are not leases. */
  private async sample(count: number): Promise<{ sample: Sampled[]; part: number }> {
    const { keyspace } = this;
    const sample: Sampled[] = [];
    let seen = 0;
    const keys = first(keyspace.keys(), count);
    for await (const [, found] of walk(keys, (key) => keyspace.query(key, "use"))) {
      seen++;
      if (found.kept.type === "lease") continue;
      const { keptAt = 0, usedAt = Math.random() } = found.kept;
      sample.push({ keptAt, usedAt, bytes: found.size ?? 1 });
    }
    return { sample, part: sample.length / Math.max(1, seen) };
  }
}

/** Returns the last-use time up to which entries are evicted, or `undefined` to evict none. */
function evictionCutoff(sample: Sampled[], usage: CacheSize, limit: CacheSize): number | undefined {
  if (usage.entries <= limit.entries && usage.bytes <= limit.bytes) return undefined;
  const sampled = sample.reduce((all, { bytes }) => all + bytes, 0);
  let entries = (sample.length * Math.ceil(limit.entries * TARGET_RATIO)) / usage.entries;
  let bytes = (sampled * limit.bytes * TARGET_RATIO) / usage.bytes;
  sample.sort((a, b) => b.usedAt - a.usedAt);
  // Keep the newest entry if another can be evicted: it alone may fill most of the cache.
  return sample.find((each, at) => {
    entries -= 1;
    bytes -= each.bytes;
    return (entries < 0 || bytes < 0) && (at > 0 || sample.length === 1);
  })?.usedAt;
}

async function* first<Item>(items: AsyncIterable<Item>, count: number): AsyncGenerator<Item> {
  let left = count;
  for await (const item of items) {
    yield item;
    if (--left === 0) return;
  }
}

function bytesOf(value: unknown): number {
  // Unlike `serialize`, this stops at the limit.
  encodeArgument(value);
  try {
    return serialize(value).length;
  } catch (cause) {
    const message =
      "The value cannot be serialized to measure its size. Pass data that the structured clone algorithm supports.";
    throw new RaftKVError("DATA_CLONE", message, { cause, outcome: "not applied" });
  }
}
