/** The control plane's polling and retry loop. */
import { afterEach, beforeEach, expect, it, vi } from "vitest";
import { Deadline } from "../../../ts/base/flow/deadline.ts";
import { repeatUntil, retryUntil } from "../../../ts/base/flow/retry.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

/** Runs all timers, and returns how the work settled. */
async function outcomeOf<T>(work: Promise<T>): Promise<PromiseSettledResult<T>> {
  const [settled] = await Promise.all([Promise.allSettled([work]), vi.runAllTimersAsync()]);
  return settled[0];
}

it("polls with the given delays until the deadline", async () => {
  const [start, times] = [performance.now(), [] as number[]];
  const isDone = () => times.push(performance.now() - start) < 0;
  const polling = repeatUntil(new Deadline(100), (retries) => 10 * 2 ** retries, isDone);
  expect(await outcomeOf(polling)).toMatchObject({ value: false });
  expect(times).toEqual([0, 10, 30, 70, 150]);
});

it("continues while the deadline is renewed", async () => {
  const deadline = new Deadline(100);
  let polls = 0;
  const isDone = () => {
    deadline.renew();
    return ++polls === 50;
  };
  expect(await outcomeOf(repeatUntil(deadline, 10, isDone))).toMatchObject({ value: true });
});

it.each([
  [3, { value: false }, 3],
  [-3, { reason: -3 }, 3],
  [99, { reason: 11 }, 11],
])("retries only retryable errors, until the deadline (%i)", async (last, outcome, count) => {
  let attempts = 0;
  const attempt = async () => {
    if (++attempts === last) return false;
    throw attempts === -last ? last : attempts;
  };
  const retrying = retryUntil(new Deadline(100), 10, attempt, (error) => Number(error) > 0);
  expect([await outcomeOf(retrying), attempts]).toMatchObject([outcome, count]);
});
