/** Avoids fetching large values that no watch needs. */
import type { FeedBatch } from "./items.ts";

/** Combined before and after size from which a key's values are fetched only if it is watched. */
export const FEED_HEAVY_BYTES_MIN = 16 * 1024;
/** Keys with large changes that a node tracks per shard. */
const FEED_HEAVY_KEYS_MAX = 1024;

/**
 * Tracks a shard's keys whose changes are expensive to read. Changing one entry of a large Map logs
 * a few bytes, but a reader receives the whole Map twice.
 *
 * The engine gets an exclusion list because that is usually empty, whereas thousands of keys may be
 * watched.
 */
export class HeavyKeys {
  /** The oldest first. */
  private readonly hashes = new Set<number>();

  /** Records the heavy keys in a batch. */
  learn(batch: FeedBatch): void {
    const { hashes } = this;
    for (let place = 0; place < batch.length; place++) {
      if (batch.valueBytesAt(place) >= FEED_HEAVY_BYTES_MIN) hashes.add(batch.hashAt(place));
    }
    for (const oldest of hashes) {
      if (hashes.size <= FEED_HEAVY_KEYS_MAX) break;
      hashes.delete(oldest);
    }
  }

  /** The hashes of unwatched heavy keys, if any. */
  excluding(wanted: ReadonlyMap<number, unknown>): Uint32Array | undefined {
    const others = [...this.hashes].filter((hash) => !wanted.has(hash));
    return others.length === 0 ? undefined : new Uint32Array(others);
  }
}

/** The excluded hashes whose changes appear in the batch without values. */
export function omittedHashes(batch: FeedBatch, unwanted: Uint32Array | undefined): number[] {
  if (unwanted === undefined) return [];
  const bare = new Set<number>();
  for (let place = 0; place < batch.length; place++) {
    if (batch.valueBytesAt(place) === 0) bare.add(batch.hashAt(place));
  }
  return [...unwanted.filter((hash) => bare.has(hash))];
}
