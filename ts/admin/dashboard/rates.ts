/** Request rates and latencies for the dashboard. */
import type { Latency, Rates } from "./types.ts";

/** Window over which the dashboard computes rates and latencies. */
export const DASHBOARD_RATE_SECONDS = 5;

/** Histogram counts. The last one is the overflow bucket. */
export interface HistogramCounts {
  readonly buckets: readonly number[];
  readonly counts: readonly number[];
}

/** The node's counters at one moment. */
export interface Counters {
  /** Milliseconds since 1970. */
  readonly at: number;
  readonly commands: number;
  readonly queries: number;
  readonly inFlight: number;
  readonly command: HistogramCounts;
  readonly query: HistogramCounts;
}

const NONE: Latency = { median: null, p99: null };

/** Derives rates and latency quantiles from monotonic counters over a sliding window. */
export class RecentRates {
  private readonly window: Counters[] = [];

  /** Adds one second's counters. */
  add(counters: Counters): void {
    this.window.push(counters);
    if (this.window.length > DASHBOARD_RATE_SECONDS + 1) this.window.shift();
  }

  /** The rates over the window. They are zero until there are two samples. */
  get(): Rates {
    const last = this.window.at(-1);
    const first = this.window[0];
    const inFlight = last?.inFlight ?? 0;
    if (last === undefined || first === undefined || last.at <= first.at) {
      return { commandsPerSecond: 0, queriesPerSecond: 0, inFlight, command: NONE, query: NONE };
    }
    const seconds = (last.at - first.at) / 1000;
    const rate = (from: number, to: number) => Math.max(0, to - from) / seconds;
    return {
      commandsPerSecond: rate(first.commands, last.commands),
      queriesPerSecond: rate(first.queries, last.queries),
      inFlight,
      command: latency(first.command, last.command),
      query: latency(first.query, last.query),
    };
  }
}

function latency(from: HistogramCounts, to: HistogramCounts): Latency {
  const counts = to.counts.map((count, at) => Math.max(0, count - (from.counts[at] ?? 0)));
  return { median: quantile(to.buckets, counts, 0.5), p99: quantile(to.buckets, counts, 0.99) };
}

/** The upper bound of the bucket that contains the quantile. */
function quantile(
  buckets: readonly number[],
  counts: readonly number[],
  part: number,
): number | null {
  const total = counts.reduce((sum, count) => sum + count, 0);
  if (total === 0) return null;
  let below = 0;
  for (const [at, count] of counts.entries()) {
    below += count;
    if (below >= total * part) return buckets[at] ?? buckets.at(-1) ?? null;
  }
  return null;
}
