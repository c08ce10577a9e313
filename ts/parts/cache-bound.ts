/**
 * Keeps a cache within a number of entries or bytes: what was not used for the longest time goes.
 *
 * Nobody has a list of the entries. Each process that writes asks the shards how much they have, after every so much that it
 * has written. Where that is too much, a sample tells before when the entries that are to go were used, and a command on
 * all keys removes these. So a process that dies leaves nothing that the next look does not see.
 *
 * Invariants:
 * - a process writes little beyond the room that its last look has seen: then its writers wait for the next one. That
 *   ends as soon as there is room again, while the command on all keys goes on;
 * - a look that fails, or removes nothing, holds nobody up for longer than it took;
 * - reads write nothing unless the cache is filling, and then once for each quarter of it that was written anew.
 */
import { serialize } from "node:v8";
import { RaftKVError } from "../index.ts";
import { leaseOver, takeLease } from "./cache-leases.ts";
import type { CacheKey, CacheKeyspace, Used } from "./cache-module.ts";
import { walk } from "./walk.ts";

/** How much a cache has, or may have. */
export interface Amount {
  readonly entries: number;
  readonly bytes: number;
}

/** An entry or a tag of a sample. */
interface Sampled {
  readonly keptAt: number;
  readonly usedAt: number;
  readonly bytes: number;
}

/** Shares of what may be there: after so much that a process has written it looks, */
const LOOK_SHARE = 0.02;
/** and from so much on its writers wait for that. */
const WAIT_SHARE = 0.1;
/** So they do while so much is there, and it looks again after so many milliseconds. */
const FULL_SHARE = 1.1;
const LOOK_AGAIN_MS = 20;
/** From so much on reads count. */
const FILLING_SHARE = 0.5;
/** So much stays where it was too much: each time all keys are visited. */
const LEFT_SHARE = 0.8;
/** A read counts unless the entry was used after this share of the others was written. */
const AGED_SHARE = 0.75;
/** So many keys tell what is to go, to some three per cent of all; and so many what has aged. */
const SAMPLE_KEYS = 256;
const AGED_SAMPLE_KEYS = 32;
/** Beyond so many reads that are being noted, further ones do not count. */
const NOTING_MAX = 1_000;
/** Where there are more entries, room is made under a lease: by the name that no tag has, for so many milliseconds. */
const ALONE_ENTRIES = 1_000;
const TIDYING: CacheKey = ["tag", ""];
const TIDYING_MS = 2_000;
/** What others have done under so many leases in a row stands for a try of its own. */
const REFUSALS_MAX = 3;

/** See the head of this file. */
export class CacheBound {
  private readonly keyspace: CacheKeyspace;
  private readonly most: Amount;
  /** The share that this process has written since its last look began. Its first write has it look. */
  private unseen = LOOK_SHARE;
  /** How much that may be. */
  private room = WAIT_SHARE;
  /** The last look that was asked for; and the same, as long as it has not begun. */
  private last: Promise<void> = Promise.resolve();
  private next: Promise<void> | undefined;
  private tidying: Promise<void> | undefined;
  /** Reads count of what was not used since this time. */
  private agedBefore = 0;
  private readonly noting = new Set<string>();

  /** What is not bounded may be `Infinity`. */
  constructor(keyspace: CacheKeyspace, most: Amount) {
    this.keyspace = keyspace;
    this.most = most;
  }

  /** What an entry counts for in its shard's size. @throws `INVALID_ARGUMENT`, `DATA_CLONE` */
  sizeOf(key: string, value: unknown): number {
    const { bytes: most } = this.most;
    if (most === Number.POSITIVE_INFINITY) return 1;
    const bytes = Buffer.byteLength(key) + bytesOf(value);
    if (bytes <= most) return bytes;
    const message = `An entry takes ${bytes} bytes, and the whole cache may have ${most}: keep less in it, or raise maxBytes.`;
    throw new RaftKVError("INVALID_ARGUMENT", message, { outcome: "not applied" });
  }

  /** So much was written. What is returned its writer has to wait for; that does not reject. */
  wrote(amount: Amount): Promise<void> | undefined {
    this.unseen += this.shareOf(amount);
    if (this.unseen < Math.min(LOOK_SHARE, this.room)) return undefined;
    this.next ??= this.last = this.last.then(async () => {
      this.next = undefined;
      this.unseen = 0;
      // The write has succeeded all the same, and a later look sees what this one did not.
      this.room = await this.look().catch(() => WAIT_SHARE);
    });
    return this.unseen >= this.room ? this.next : undefined;
  }

  /** An entry or a tag was read. */
  read(key: CacheKey, { usedAt = 0 }: Used): void {
    const { agedBefore, noting } = this;
    if (usedAt >= agedBefore || noting.size >= NOTING_MAX) return;
    const name = JSON.stringify(key);
    if (noting.has(name)) return;
    noting.add(name);
    const noted = () => noting.delete(name);
    this.keyspace.command(key, { type: "use", agedBefore }).then(noted, noted);
  }

  private shareOf({ entries, bytes }: Amount): number {
    return Math.max(entries / this.most.entries, bytes / this.most.bytes);
  }

  /** Gives the room that there is, once there is any or none can be made. */
  private async look(): Promise<number> {
    // A sample may have been unlike the rest: it tidies again as long as that helps.
    for (let before = Number.POSITIVE_INFINITY; ; ) {
      const isQuiet = this.tidying === undefined;
      const there = await this.measure();
      const share = this.shareOf(there);
      if (isQuiet && share >= before) return WAIT_SHARE;
      if (isQuiet && share >= FILLING_SHARE) {
        const tidied = () => {
          this.tidying = undefined;
        };
        this.tidying = this.tidyAlone(there).then(tidied, tidied);
        before = share;
      }
      if (share < FULL_SHARE) return Math.min(FULL_SHARE - share, WAIT_SHARE);
      this.room = 0;
      await Promise.race([this.tidying, new Promise((done) => setTimeout(done, LOOK_AGAIN_MS))]);
    }
  }

  /** Processes that visit all keys at the same time hold one another up, and remove the same ones. */
  private async tidyAlone(there: Amount, refusals = 0): Promise<void> {
    if (there.entries <= ALONE_ENTRIES || this.shareOf(there) <= 1) return this.tidy(there);
    if (refusals === REFUSALS_MAX) return;
    const { keyspace } = this;
    const lease = await takeLease(keyspace, TIDYING, { lifetime: TIDYING_MS });
    if (lease === null) {
      await leaseOver(keyspace, TIDYING);
      return this.tidyAlone(await this.measure(), refusals + 1);
    }
    const stop = lease.hold();
    try {
      await this.tidy(await this.measure());
    } finally {
      stop();
      lease.release();
    }
  }

  /** Finds out what has aged, and removes what is too much. */
  private async tidy(there: Amount): Promise<void> {
    const { sample, part } = await this.sample(
      this.shareOf(there) > 1 ? SAMPLE_KEYS : AGED_SAMPLE_KEYS,
    );
    const written = sample.map(({ keptAt }) => keptAt).sort((a, b) => a - b);
    this.agedBefore = written[Math.floor(written.length * AGED_SHARE)] ?? 0;
    const usedBy = lastToGo(sample, { ...there, entries: there.entries * part }, this.most);
    if (usedBy !== undefined) await this.keyspace.commandOnAllKeys({ type: "trim", usedBy });
  }

  private async measure(): Promise<Amount> {
    const shards = await this.keyspace.shards();
    const sum = (of: "keys" | "size") => shards.reduce((all, shard) => all + shard[of], 0);
    return { entries: sum("keys"), bytes: sum("size") };
  }

  /** The first keys, whose order is that of their hashes. `part`: the share of them that are no leases. */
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

/** When the last one was used of those that are to go; `undefined`: none is. */
function lastToGo(sample: Sampled[], there: Amount, most: Amount): number | undefined {
  if (there.entries <= most.entries && there.bytes <= most.bytes) return undefined;
  const sampled = sample.reduce((all, { bytes }) => all + bytes, 0);
  let entries = (sample.length * Math.ceil(most.entries * LEFT_SHARE)) / there.entries;
  let bytes = (sampled * most.bytes * LEFT_SHARE) / there.bytes;
  sample.sort((a, b) => b.usedAt - a.usedAt);
  // The newest stays if another can go: it may be most of what the cache has room for.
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
  try {
    return serialize(value).length;
  } catch (cause) {
    const message =
      "The value cannot be copied, so nobody knows its bytes. Pass plain data: what the structured clone algorithm takes.";
    throw new RaftKVError("DATA_CLONE", message, { cause, outcome: "not applied" });
  }
}
