/** A latency histogram that is cheap to update and can be merged across processes. */

const UNITS_PER_MS = 100_000;
const UNITS_MAX = 2 ** 31 - 1;
/** Each power of two has 64 buckets, so a quantile is within 1% or 10 ns of the true value. */
const SUB_BITS = 6;
const BUCKETS = (32 - SUB_BITS) << SUB_BITS;

/** Counts by bucket. Latencies above 21 seconds share the last bucket. */
export type Histogram = Uint32Array;

export function createHistogram(): Histogram {
  return new Uint32Array(BUCKETS);
}

export function record(histogram: Histogram, milliseconds: number): void {
  const units = Math.min(milliseconds * UNITS_PER_MS, UNITS_MAX) | 0;
  const shift = Math.max(0, 31 - SUB_BITS - Math.clz32(units));
  const bucket = (shift << SUB_BITS) + (units >> shift);
  histogram[bucket] = (histogram[bucket] ?? 0) + 1;
}

export function merge(histograms: readonly Histogram[]): Histogram {
  return createHistogram().map((_, at) => histograms.reduce((sum, it) => sum + (it[at] ?? 0), 0));
}

/** The nearest-rank quantile in milliseconds, or `null` if nothing was recorded. */
export function quantileOf(histogram: Histogram, share: number): number | null {
  let rank = Math.ceil(share * histogram.reduce((sum, count) => sum + count, 0));
  if (rank === 0) return null;
  const bucket = histogram.findIndex((count) => {
    rank -= count;
    return rank <= 0;
  });
  const shift = Math.max(0, (bucket >> SUB_BITS) - 1);
  return ((bucket - (shift << SUB_BITS) + 0.5) * 2 ** shift) / UNITS_PER_MS;
}
