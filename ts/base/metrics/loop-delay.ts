/**
 * Measures event-loop delay with one process-wide timer, started on first use.
 * `monitorEventLoopDelay` is unsuitable: a reset discards its last tick, and with it the very stall
 * that delayed the scrape.
 */
import { createHistogram } from "node:perf_hooks";

const RESOLUTION_MS = 20;
/** A delay is reported for between one and two of these. It covers the usual scrape intervals. */
export const LOOP_DELAY_WINDOW_MS = 60_000;

/** Delays in seconds. */
export interface LoopDelay {
  readonly median: number;
  readonly p99: number;
  readonly max: number;
}

/** Quantiles over a sliding window: two histograms get every sample, and are reset in turn. */
export class LoopDelayWindow {
  private older = createHistogram();
  private newer = createHistogram();
  private tickedAt: number;
  private rotatedAt: number;

  /** All times are in milliseconds on a monotonic clock. */
  constructor(now: number) {
    this.tickedAt = now;
    this.rotatedAt = now;
  }

  /** Records the time since the previous tick. */
  tick(now: number): void {
    if (now - this.rotatedAt >= LOOP_DELAY_WINDOW_MS) {
      [this.older, this.newer] = [this.newer, this.older];
      this.newer.reset();
      this.rotatedAt = now;
    }
    const microseconds = Math.max(1, Math.round((now - this.tickedAt) * 1000));
    this.older.record(microseconds);
    this.newer.record(microseconds);
    this.tickedAt = now;
  }

  /** Changes nothing, so that all readers see the same. */
  read(now: number): LoopDelay {
    const { older } = this;
    // Samples are times between ticks, so subtract the timer's period.
    const delay = (microseconds: number) => Math.max(0, microseconds / 1e6 - RESOLUTION_MS / 1e3);
    return {
      median: delay(older.percentile(50)),
      p99: delay(older.percentile(99)),
      // A scrape that waited for a stall can run before the tick that records it.
      max: delay(Math.max(older.max, (now - this.tickedAt) * 1000)),
    };
  }
}

let measured: LoopDelayWindow | undefined;

/** The recent delays; zeros the first time. */
export function loopDelay(): LoopDelay {
  measured ??= measure();
  return measured.read(performance.now());
}

function measure(): LoopDelayWindow {
  const window = new LoopDelayWindow(performance.now());
  setInterval(() => window.tick(performance.now()), RESOLUTION_MS).unref();
  return window;
}
