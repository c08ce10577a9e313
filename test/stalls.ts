/**
 * With `RAFT_KV_TEST_STALLS=1` the thread of the tests stands still now and then, as on a crowded machine: mostly just
 * after it has read the clock. What fails once in a hundred runs for that then fails in a few.
 */
import { afterAll, beforeEach } from "vitest";

const [STALL_MS_MIN, STALL_MS_MAX] = [3, 150];
/** Of the time, and the milliseconds that are saved up for stalls in a row. */
const SHARE = 0.25;
const SAVED_MS = 300;

// Taken now: tests put their own in their place.
const { random } = Math;
const { clearInterval } = globalThis;
const clocks: Pick<typeof performance, "now"> = Object.getPrototypeOf(performance);
const { now } = clocks;
const read = now.bind(performance);

const never = new Int32Array(new SharedArrayBuffer(4));
let dueAt = 0;

function readAndStall(chance: number): number {
  const time = read();
  if (time < dueAt || random() > chance) return time;
  const milliseconds = STALL_MS_MIN * (STALL_MS_MAX / STALL_MS_MIN) ** random();
  Atomics.wait(never, 0, 0, milliseconds);
  dueAt = Math.max(dueAt, time - SAVED_MS) + milliseconds / SHARE;
  return time;
}

// Each test has a chance of its own: a high one meets its first readings, a low one all alike.
let chance = 0;
beforeEach(() => {
  chance = 0.005 ** random();
  dueAt = 0;
});
clocks.now = () => readAndStall(chance);
const timer = setInterval(() => readAndStall(0.05), 11).unref();

afterAll(() => {
  clocks.now = now;
  clearInterval(timer);
});
