/** The number of test processes that run at once, shared by all steps of a test run. */
import { availableParallelism } from "node:os";

/**
 * Tests wait on timers for more than half of their time. With more processes they would stall each
 * other, and their nodes would hold elections.
 */
export const PROCESSES_MAX = 2 * availableParallelism();

let running = 0;
/** @type {(() => void)[]} */
const waiting = [];

/**
 * Runs work that keeps one process busy, as soon as fewer than `PROCESSES_MAX` are.
 * @template T
 * @param {() => Promise<T>} work
 * @returns {Promise<T>}
 */
export async function inTurn(work) {
  if (running < PROCESSES_MAX) running += 1;
  else await new Promise((resolve) => waiting.push(() => resolve(undefined)));
  try {
    return await work();
  } finally {
    const next = waiting.shift();
    if (next === undefined) running -= 1;
    else next();
  }
}
