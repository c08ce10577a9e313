import { afterEach, expect, test, vi } from "vitest";
import { CallClock } from "../../../../ts/base/flow/deadline.ts";

afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

/** A clock whose ticks come when the test says so, as they do after the event loop was held up. */
function clockInHand() {
  vi.useFakeTimers({ toFake: ["performance"] });
  const times: number[] = [];
  const clock = new CallClock(50, (now) => times.push(now));
  const intervals = vi.spyOn(globalThis, "setInterval");
  const tick = () => {
    const [ticked] = intervals.mock.lastCall as Parameters<typeof setInterval>;
    ticked();
    return times.at(-1)!;
  };
  return { clock, tick };
}

test("the time in which the event loop is held up does not count", () => {
  const { clock, tick } = clockInHand();
  clock.start();
  const begun = clock.now();
  vi.advanceTimersByTime(60);
  expect(tick() - begun).toBe(60);
  vi.advanceTimersByTime(7_050);
  expect(tick() - begun).toBe(110);
  vi.advanceTimersByTime(50);
  expect(clock.now() - begun).toBe(160);
  clock.stop();
});

test("nor does it for who looks before the next tick", () => {
  const { clock, tick } = clockInHand();
  clock.start();
  const begun = clock.now();
  for (const look of [() => clock.now(), () => clock.now(), tick]) {
    vi.advanceTimersByTime(2_000);
    expect(look() - begun).toBe(50);
  }
  clock.stop();
});

test("time before the ticks begin is not taken for a held-up loop", () => {
  const { clock, tick } = clockInHand();
  vi.advanceTimersByTime(10_000);
  clock.start();
  vi.advanceTimersByTime(50);
  expect(tick()).toBe(performance.now());
  clock.stop();
});
