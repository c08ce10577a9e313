/** Reads a keyspace of a restore point by merging its increments. */
import { type KeyIdentity, Reader } from "../../base/codec/index.ts";
import { BACKUP_PIECE_BYTES } from "../../base/limits.ts";
import { isDeletion, readEntry } from "../../shard/protocol/entry-codec.ts";
import type { EntryChunk } from "../ports.ts";
import type { Increment } from "./manifest.ts";

interface IncrementEntry {
  readonly hash: number;
  readonly identity: KeyIdentity;
  /** `null` for a tombstone. */
  readonly bytes: Uint8Array | null;
}

/** Entries in hash order. No batch is empty, and those with one hash are in one batch. */
type Batches = AsyncGenerator<IncrementEntry[], void, undefined>;

/** Yields the live entries in hash order. It holds about one chunk of each increment in memory. */
export async function* mergeIncrements(
  increments: readonly Increment[],
  read: (increment: Increment) => AsyncIterable<EntryChunk>,
): AsyncGenerator<EntryChunk, void, undefined> {
  if (increments.length === 1) return yield* read(increments[0] as Increment);
  // From the top down, so that the large lower increments pass through the fewest merges.
  const merged = increments
    .map((increment, at) => visibleEntries(read(increment), increments.slice(at + 1)))
    .reduceRight((upper, lower) => overlay(upper, lower));
  let parts: Uint8Array[] = [];
  let length = 0;
  for await (const batch of merged) {
    for (const { bytes } of batch) {
      if (bytes === null) continue;
      parts.push(bytes);
      length += bytes.length;
      if (length < BACKUP_PIECE_BYTES) continue;
      yield { count: parts.length, entries: Buffer.concat(parts, length) };
      [parts, length] = [[], 0];
    }
  }
  if (length > 0) yield { count: parts.length, entries: Buffer.concat(parts, length) };
}

/** An increment's entries, without the ranges that an increment above it replaces. */
async function* visibleEntries(
  chunks: AsyncIterable<EntryChunk>,
  above: readonly Increment[],
): Batches {
  const hidden = above.flatMap(({ replaces }) => replaces).sort(([a], [b]) => a - b);
  let next = 0;
  for await (const { entries } of chunks) {
    const batch: IncrementEntry[] = [];
    for (const reader = new Reader(entries); reader.at < entries.length;) {
      const from = reader.at;
      const entry = readEntry(reader);
      const { hash, identity } = entry;
      while ((hidden[next]?.[1] ?? Infinity) <= hash) next++;
      if ((hidden[next]?.[0] ?? Infinity) <= hash) continue;
      const bytes = isDeletion(entry) ? null : entries.subarray(from, reader.at);
      batch.push({ hash, identity, bytes });
    }
    if (batch.length > 0) yield batch;
  }
}

/** Merges two increments. Of two entries for a key, the upper one stays, even if it is a tombstone. */
async function* overlay(upper: Batches, lower: Batches): Batches {
  const [top, bottom] = [new Lookahead(upper), new Lookahead(lower)];
  try {
    for (;;) {
      const last = Math.min(await top.fill(), await bottom.fill());
      if (last === Infinity) return;
      const [newer, older] = [top.takeThrough(last), bottom.takeThrough(last)];
      const hashes = new Set(newer.map(({ hash }) => hash));
      const keys = new Set(newer.map(({ identity }) => identity));
      const kept = older.filter(({ hash, identity }) => !(hashes.has(hash) && keys.has(identity)));
      yield kept.concat(newer).sort((a, b) => a.hash - b.hash);
    }
  } finally {
    await Promise.all([upper.return(), lower.return()]);
  }
}

/** The unconsumed rest of an increment's current batch. */
class Lookahead {
  private readonly batches: Batches;
  private entries: IncrementEntry[] = [];
  private at = 0;

  constructor(batches: Batches) {
    this.batches = batches;
  }

  /** Returns the highest hash at hand, or `Infinity` at the end. */
  async fill(): Promise<number> {
    if (this.at === this.entries.length) {
      this.entries = (await this.batches.next()).value ?? [];
      this.at = 0;
    }
    return this.entries.at(-1)?.hash ?? Infinity;
  }

  takeThrough(hash: number): IncrementEntry[] {
    const { entries, at: from } = this;
    while ((entries[this.at]?.hash ?? Infinity) <= hash) this.at++;
    return entries.slice(from, this.at);
  }
}
