/**
 * Measures event-loop delay with one process-wide timer, started on first use.
 * `monitorEventLoopDelay` is unsuitable: a reset discards its last tick, and with it the very stall
 * that delayed the scrape.
 */
import { createHistogram, type RecordableHistogram } from "node:perf_hooks";

const RESOLUTION_MS = 20;
let measured: RecordableHistogram | undefined;

/** Delays in seconds since this was last called; zeros the first time. */
export function takeLoopDelay(): {
  readonly median: number;
  readonly p99: number;
  readonly max: number;
} {
  measured ??= measure();
  // Samples are times between ticks, so subtract the timer's period.
  const delay = (nanoseconds: number) => Math.max(0, nanoseconds / 1e9 - RESOLUTION_MS / 1e3);
  const taken = {
    median: delay(measured.percentile(50)),
    p99: delay(measured.percentile(99)),
    max: delay(measured.max),
  };
  measured.reset();
  return taken;
}

function measure(): RecordableHistogram {
  const histogram = createHistogram();
  let last = process.hrtime.bigint();
  setInterval(() => {
    const now = process.hrtime.bigint();
    if (now > last) histogram.record(now - last);
    last = now;
  }, RESOLUTION_MS).unref();
  return histogram;
}
