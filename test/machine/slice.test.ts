/** How long work runs that was left for later turns. */
import { expect, onTestFinished, test, vi } from "vitest";
import { Slice } from "../../ts/machine/slice.ts";

test("slices grow with the turns of the program, and not with each other", () => {
  vi.useFakeTimers({ toFake: ["performance"] });
  onTestFinished(() => void vi.useRealTimers());
  const slices = [new Slice(), new Slice(), new Slice()];
  for (const slice of slices) slice.leave();
  const lengthsBehind = (program: number) => {
    vi.advanceTimersByTime(program);
    return slices.map((slice) => {
      const begun = performance.now();
      slice.resume(4, () => {
        while (!slice.isOver()) vi.advanceTimersByTime(1);
      });
      slice.leave();
      return performance.now() - begun;
    });
  };
  expect(lengthsBehind(60)).toEqual([30, 30, 30]);
  expect(lengthsBehind(0)).toEqual([4, 4, 4]);
});
