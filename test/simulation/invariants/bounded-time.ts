/**
 * Every call settles in bounded time, whatever happens to other nodes; only those of a process that
 * has died do not (docs/internals/guarantees.md; `calls/call.ts` has the settings).
 */
import type { Call } from "../calls.ts";

/** Covers four attempts of one timeout each, the delays for a moving range, and one late retry. */
export const CALL_MS_MAX = 15_000;

export function checkBoundedTime(calls: Iterable<Call>, now: number): void {
  for (const { id, key, outcome, begun } of calls) {
    if (outcome !== "pending" || now - begun <= CALL_MS_MAX) continue;
    throw new Error(`${id} on ${key} is not settled after ${Math.round(now - begun)} ms`);
  }
}
