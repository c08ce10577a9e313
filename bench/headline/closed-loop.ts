/** The load that one application process generates in a round. */
import { performance } from "node:perf_hooks";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import type { Contender } from "../contenders/contender.ts";
import { checkValue, newValue } from "./data.ts";
import { createHistogram, type Histogram, record } from "./histogram.ts";

/** Local reads resolve without I/O. Like a real service, a caller must let its event loop run. */
const CALLS_PER_TURN_MAX = 1024;
const BLOCK_MS = 10;

/** The measured period, on the `sharedNow` clock. Load before it is warm-up. */
export interface Window {
  readonly from: number;
  readonly to: number;
}

/** A member's reads of shards that it does not lead. */
export interface FollowerReads {
  readonly local: number;
  readonly total: number;
}

export interface Sample {
  /** The operations that finished in the window. */
  readonly operations: number;
  readonly reads: Histogram;
  readonly writes: Histogram;
  readonly followerReads?: FollowerReads;
  /** The jobs that ran in the window, if each operation adds one for a worker. */
  readonly jobs?: number;
}

export type KeyValueStore = Pick<Contender, "get" | "set">;

/** Milliseconds on a monotonic clock that all processes of the machine share. */
export function sharedNow(): number {
  return Number(process.hrtime.bigint()) / 1e6;
}

/** Runs `callers` loops until the window ends. Rejects if a call fails or reads a wrong value. */
export async function runCallers(
  store: KeyValueStore,
  nextKey: () => string,
  callers: number,
  readShare: number,
  window: Window,
): Promise<Sample> {
  const offset = performance.now() - sharedNow();
  const [from, to] = [window.from + offset, window.to + offset];
  const [reads, writes] = [createHistogram(), createHistogram()];
  let operations = 0;
  const caller = async () => {
    for (let calls = 1, before = performance.now(); before < to; calls++) {
      const key = nextKey();
      const isRead = Math.random() < readShare;
      if (isRead) checkValue(key, await store.get(key));
      else await store.set(key, newValue(key));
      const after = performance.now();
      // A call that outlasts the window still counts for latency, or a stall could go unseen.
      if (after >= from) record(isRead ? reads : writes, after - before);
      if (after >= from && after < to) operations++;
      before = after;
      if (calls % CALLS_PER_TURN_MAX === 0) {
        await nextTurn();
        before = performance.now();
      }
    }
  };
  await Promise.all(Array.from({ length: callers }, caller));
  return { operations, reads, writes };
}

/** As `runCallers`, for one kind of operation. */
export function runOperations(
  operate: (key: string, text: string) => Promise<unknown>,
  nextKey: () => string,
  callers: number,
  window: Window,
): Promise<Sample> {
  return runCallers({ get: async () => {}, set: operate }, nextKey, callers, 0, window);
}

/**
 * Blocks the event loop for 10 ms in every 20, in phase with other processes. It sleeps instead of
 * spinning, which would take the cores from processes that stand for other machines.
 */
export async function blockPeriodically({ to }: Window): Promise<void> {
  const cell = new Int32Array(new SharedArrayBuffer(4));
  while (sharedNow() < to) {
    const phase = sharedNow() % (2 * BLOCK_MS);
    if (phase < BLOCK_MS) Atomics.wait(cell, 0, 0, BLOCK_MS - phase);
    else await sleep(2 * BLOCK_MS - phase);
  }
}
