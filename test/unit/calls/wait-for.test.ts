/** The polling schedule of `waitFor`. */
import { afterEach, beforeEach, expect, it, vi } from "vitest";
import { BACKGROUND_INTERVAL_MS } from "../../../ts/base/limits.ts";
import {
  backgroundInterval,
  WAIT_BUSY_CHANGES,
  WAIT_BUSY_MS,
  WAITS_AT_INTERVAL_MAX,
  type WaitRound,
  waitFor,
} from "../../../ts/calls/read/wait-for.ts";
import { checkWait, type WaitOptions } from "../../../ts/config/options/wait-options.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

/** Returns the times of the first `count` queries. Each is answered with its ordinal. */
async function pollTimes(
  count: number,
  options: WaitOptions<number>,
  isBusy = false,
): Promise<number[]> {
  const [times, start] = [[] as number[], Date.now()];
  const ask = async ({ wake }: WaitRound) => {
    if (isBusy) wake();
    return times.push(Date.now() - start);
  };
  const waiting = waitFor(
    ask,
    checkWait((answer) => answer === count, options),
  );
  while (times.length < count) await vi.advanceTimersToNextTimerAsync();
  await waiting;
  expect(vi.getTimerCount()).toBe(0);
  return times;
}

it("waitFor polls at its interval, capped so that its subscription does not expire", async () => {
  expect(await pollTimes(3, {})).toEqual([0, 1_000, 2_000]);
  expect(await pollTimes(3, { interval: (answer) => 6_000 * answer })).toEqual([0, 6_000, 16_000]);
});

it("waitFor polls immediately after an early notification, but throttles on a busy key", async () => {
  const times = await pollTimes(WAIT_BUSY_CHANGES + 3, {}, true);
  expect(times.slice(-3)).toEqual([0, WAIT_BUSY_MS, 2 * WAIT_BUSY_MS]);
});

it("waitFor lengthens its default interval while many waits are active", async () => {
  let answer = (): void => undefined;
  const coming = new Promise<void>((resolve) => {
    answer = resolve;
  });
  const others = Array.from({ length: WAITS_AT_INTERVAL_MAX }, () =>
    waitFor(
      () => coming,
      checkWait(() => true, {}),
    ),
  );
  expect([await pollTimes(2, {}), await pollTimes(2, { interval: 7 })]).toEqual([
    [0, 2_000],
    [0, 7],
  ]);
  answer();
  await Promise.all(others);
  expect(await pollTimes(2, {})).toEqual([0, 1_000]);
});

it.each([undefined, false])(
  "waitFor keeps the process alive unless ref is false (ref: %s)",
  async (ref) => {
    const held: unknown[] = [];
    let last: WaitRound | undefined;
    const ask = async (round: WaitRound) => {
      if (last !== undefined) held.push(Reflect.get(last, "timer").hasRef());
      last = round;
    };
    const waiting = waitFor(
      ask,
      checkWait(() => held.length > 0, { ref }),
    );
    while (held.length === 0) await vi.advanceTimersToNextTimerAsync();
    await waiting;
    expect(held).toEqual([ref ?? true]);
  },
);

it("the background waits of many keyspaces poll in ten equal batches per interval", () => {
  const batches = new Map<number, number>();
  for (let keyspace = 0; keyspace < 1_000; keyspace++) {
    const delay = backgroundInterval(keyspace);
    batches.set(delay, (batches.get(delay) ?? 0) + 1);
  }
  expect([...batches.values()]).toEqual(Array(10).fill(100));
  expect(Math.max(...batches.keys())).toBeLessThanOrEqual(BACKGROUND_INTERVAL_MS);
});
