/** Latency and throughput statistics. Times are in milliseconds unless named otherwise. */

/** The statistics of one load generator run. */
export interface Figures {
  readonly operations: number;
  readonly perSecond: number;
  readonly p50: number;
  readonly p99: number;
  readonly max: number;
  /** CPU time per operation, summed over all threads of the process. */
  readonly cpuMicroseconds: number;
}

/** The nearest-rank quantile of a sorted sample, or 0 if it is empty. */
export function quantile(sorted: ArrayLike<number>, share: number): number {
  return (
    sorted[Math.max(0, Math.min(sorted.length - 1, Math.ceil(sorted.length * share) - 1))] ?? 0
  );
}

/** Summarizes unsorted latencies. `elapsed` is in milliseconds and `cpu` in microseconds. */
export function figuresOf(sample: Float64Array, elapsed: number, cpu: number): Figures {
  const sorted = sample.slice().sort();
  return {
    operations: sorted.length,
    perSecond: elapsed > 0 ? (sorted.length / elapsed) * 1000 : 0,
    p50: quantile(sorted, 0.5),
    p99: quantile(sorted, 0.99),
    max: quantile(sorted, 1),
    cpuMicroseconds: cpu / Math.max(1, sorted.length),
  };
}
