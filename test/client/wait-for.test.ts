/** When a wait asks again. */
import { afterEach, beforeEach, expect, it, vi } from "vitest";
import { type WaitRound, waitFor } from "../../ts/client/wait-for.ts";
import { WAIT_BUSY_CHANGES, WAIT_BUSY_MS, WAITS_AT_INTERVAL_MAX } from "../../ts/limits.ts";
import { checkWait, type WaitOptions } from "../../ts/options/wait-options.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

/** The times of so many queries, each of which is answered with its number. */
async function asked(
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

it("asks after its interval, and at the latest while the leader still remembers it", async () => {
  expect(await asked(3, {})).toEqual([0, 1_000, 2_000]);
  expect(await asked(3, { interval: (answer) => 6_000 * answer })).toEqual([0, 6_000, 16_000]);
});

it("asks at once where word came before the answer, but not on and on", async () => {
  const times = await asked(WAIT_BUSY_CHANGES + 3, {}, true);
  expect(times.slice(-3)).toEqual([0, WAIT_BUSY_MS, 2 * WAIT_BUSY_MS]);
});

it("asks less often by default while very many wait", async () => {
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
  expect([await asked(2, {}), await asked(2, { interval: 7 })]).toEqual([
    [0, 2_000],
    [0, 7],
  ]);
  answer();
  await Promise.all(others);
  expect(await asked(2, {})).toEqual([0, 1_000]);
});

it.each([undefined, false])("keeps the process alive unless told not to: ref %s", async (ref) => {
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
});
