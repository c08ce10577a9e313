import { afterEach, beforeEach, expect, test, vi } from "vitest";
import {
  Deadline,
  ENDED,
  pause,
  within,
  withinDeadline,
} from "../../../../ts/base/flow/deadline.ts";
import { TimeLimit } from "../../../../ts/calls/transactions/time-limit.ts";
import { schedule } from "../../../../ts/cluster/timer.ts";

const NEVER = new Promise(() => {});

beforeEach(() => void vi.useFakeTimers());
afterEach(() => {
  vi.restoreAllMocks();
  vi.useRealTimers();
});

test("a hold of any length takes half of the limit, and progress gives all of it back", () => {
  const deadline = new Deadline(1_000);
  const isOverAfter = (milliseconds: number) => {
    vi.advanceTimersByTime(milliseconds);
    return deadline.isOver();
  };
  expect([60_000, 499, 1].map(isOverAfter)).toEqual([false, false, true]);
  deadline.renew();
  expect([500, 499, 1].map(isOverAfter)).toEqual([false, false, true]);
});

test.each([
  { held: 0, waited: 1_000 },
  { held: 60_000, waited: 625 },
])("a promise is waited for: %j", async ({ held, waited }) => {
  const now = performance.now.bind(performance);
  const begun = now();
  const outcome = withinDeadline(NEVER, 1_000);
  using _jump = vi.spyOn(performance, "now").mockImplementation(() => now() + held);
  await vi.runAllTimersAsync();
  expect([await outcome, now() - begun]).toEqual([ENDED, waited]);
});

test("its value or a signal ends that at once, and no timer stays", async () => {
  expect(await withinDeadline(Promise.resolve(7), 1_000)).toBe(7);
  const caller = new AbortController();
  const outcome = withinDeadline(NEVER, 1_000, caller.signal);
  caller.abort();
  expect(await outcome).toBe(ENDED);
  expect(vi.getTimerCount()).toBe(0);
});

test.each([
  [-1, 0],
  [Number.NaN, 0],
  [2 ** 31, 2 ** 31 - 1],
])("a delay of %d ms starts a timer of %d ms", (given, delay) => {
  const start = vi.spyOn(globalThis, "setTimeout");
  void pause(given);
  void within(NEVER, given, undefined);
  schedule(given, () => undefined);
  expect(start.mock.calls.map(([, it]) => it)).toEqual([delay, delay, delay]);
});

test("a transaction that backs off after its timeout starts no negative timer", async () => {
  const limit = new TimeLimit(performance, 10, undefined);
  vi.advanceTimersByTime(20);
  const start = vi.spyOn(globalThis, "setTimeout");
  const failure = limit.backOff("unavailable").catch((error: unknown) => error);
  expect(start.mock.calls.map(([, it]) => it)).toEqual([0]);
  await vi.runAllTimersAsync();
  expect(await failure).toMatchObject({ code: "NO_LEADER" });
});
