import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { Deadline, ENDED, withinDeadline } from "../../../../ts/base/flow/deadline.ts";

const NEVER = new Promise(() => {});

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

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
