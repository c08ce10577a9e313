/** Limits the existing values that one transaction loads on a node. */
import type { CachedKey } from "../../cache/cached-key.ts";

/** The most keys that a transaction may have fit the smallest limit at this weight. */
const COUNTED_BYTES_MIN: number = 16 * 1024;
/** How long a transaction's total is kept after its last large value. */
const RETENTION_MS = 3_000;

interface Total {
  /** By fingerprint, since a request can claim its keys again. */
  readonly counted: Set<number>;
  timer?: NodeJS.Timeout;
  bytes: number;
  largest: number;
}

/**
 * Every replica reads all values of a step at once, and a transaction's shards work in parallel. The
 * total over the shards that a node leads is therefore what must fit its memory.
 */
export class LoadedValues {
  private readonly totals = new Map<string, Total>();

  /**
   * Counts a key's value for the named transaction, and returns the total weight so far. That omits
   * the largest value, since a command on it would load as much.
   */
  add(name: () => string, { bytes, fingerprint }: CachedKey): number {
    if (bytes < COUNTED_BYTES_MIN) return 0;
    const total = this.totalOf(name());
    if (!total.counted.has(fingerprint)) total.bytes += bytes;
    total.counted.add(fingerprint);
    total.largest = Math.max(total.largest, bytes);
    return total.bytes - total.largest;
  }

  private totalOf(name: string): Total {
    const total: Total = this.totals.get(name) ?? { counted: new Set(), bytes: 0, largest: 0 };
    clearTimeout(total.timer);
    total.timer = setTimeout(() => this.totals.delete(name), RETENTION_MS).unref();
    this.totals.set(name, total);
    return total;
  }
}
