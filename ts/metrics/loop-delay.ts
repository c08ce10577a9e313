/**
 * How late the event loop gets to timers: one measurement for the process, begun when it is first
 * asked for, since it costs a timer. `monitorEventLoopDelay` forgets its last tick with each reset, and so
 * the very stall for whose end a scraper has waited.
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
  // What is measured is the time between two timers, which their interval is a part of.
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
