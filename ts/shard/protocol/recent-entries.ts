/** A lookup cache for recently used entries. */
import type { ShardEntry } from "./entry.ts";

/** Entries that a shard can look up without decoding their keys. Must be a power of two. */
export const RECENT_ENTRIES_MAX = 128 * 1024;

const SLOTS_MIN = 16;
/** The number of slots probed for one entry. */
const PROBE_LENGTH = 8;

/**
 * Finds recently used entries by hash, which avoids decoding the key and hashing it for a `Map`.
 *
 * It uses bounded linear probing. Fingerprints are stored in a parallel array, so a probe touches
 * no other entry. If all slots are taken, an insert evicts one entry. The owner must call `delete`
 * when it removes an entry from its table.
 */
export class RecentEntries {
  private entries: (ShardEntry | undefined)[] = [];
  /** Parallel to `entries`. */
  private fingerprints = new Int32Array(0);
  private mask = 0;

  constructor() {
    this.clear();
  }

  /** The caller must compare the key, because hashes can collide. */
  find(hash: number, fingerprint: number): ShardEntry | undefined {
    const { entries, fingerprints } = this;
    const first = fingerprint & this.mask;
    for (let slot = first; slot < first + PROBE_LENGTH; slot++) {
      if (fingerprints[slot] !== fingerprint) continue;
      const entry = entries[slot];
      if (entry !== undefined && entry.hash === hash) return entry;
    }
    return undefined;
  }

  /** Adds an entry that is not cached yet. `count` is the size of the owner's table. */
  add(entry: ShardEntry, count: number): void {
    const slots = this.mask + 1;
    // Evictions are rare below half load. Growing empties the cache; later commands refill it.
    if (count * 2 > slots && slots < RECENT_ENTRIES_MAX) this.clear(slots * 2);
    const { entries } = this;
    const first = entry.fingerprint & this.mask;
    let slot = first;
    while (slot < first + PROBE_LENGTH - 1 && entries[slot] !== undefined) slot++;
    entries[slot] = entry;
    this.fingerprints[slot] = entry.fingerprint;
  }

  delete(entry: ShardEntry): void {
    const { entries } = this;
    const first = entry.fingerprint & this.mask;
    for (let slot = first; slot < first + PROBE_LENGTH; slot++) {
      if (entries[slot] === entry) entries[slot] = undefined;
    }
  }

  clear(slots: number = SLOTS_MIN): void {
    const length = slots + PROBE_LENGTH - 1;
    this.entries = new Array<ShardEntry | undefined>(length).fill(undefined);
    this.fingerprints = new Int32Array(length);
    this.mask = slots - 1;
  }
}
