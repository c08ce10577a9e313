/**
 * The keys of a shard whose changes take much to read. A command that changes one entry of a large Map writes a few
 * bytes, and a reader gets the whole Map twice. So a node does without those that none of its watches wants.
 *
 * These are named to the engine, and not the wanted ones: there are mostly none, and may be thousands of watches.
 */
import { FEED_HEAVY_BYTES_MIN, FEED_HEAVY_KEYS_MAX } from "../limits.ts";
import type { FeedBatch } from "./items.ts";

/** See the head of this file. */
export class HeavyKeys {
  /** The oldest first. */
  private readonly hashes = new Set<number>();

  /** Notes those of a batch. */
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

  /** The hashes of those that are not wanted, if there are any. */
  beside(wanted: ReadonlyMap<number, unknown>): Uint32Array | undefined {
    const others = [...this.hashes].filter((hash) => !wanted.has(hash));
    return others.length === 0 ? undefined : new Uint32Array(others);
  }
}

/** Those of some hashes of which a batch has changes without their values. */
export function lackingIn(batch: FeedBatch, unwanted: Uint32Array | undefined): number[] {
  if (unwanted === undefined) return [];
  const bare = new Set<number>();
  for (let place = 0; place < batch.length; place++) {
    if (batch.valueBytesAt(place) === 0) bare.add(batch.hashAt(place));
  }
  return [...unwanted.filter((hash) => bare.has(hash))];
}
