/** Whose commands a leader runs when, by a clock that only they move. */
import { setImmediate as nextTurn } from "node:timers/promises";
import { expect, it, onTestFinished, vi } from "vitest";
import { Shares, type Work } from "../../ts/leader/shares.ts";
import type { Slice } from "../../ts/machine/slice.ts";

function start() {
  vi.useFakeTimers({ toFake: ["performance"] });
  onTestFinished(() => void vi.useRealTimers());
  const ran: string[] = [];
  /** So many commands of a millisecond. */
  const work = (name: string, count: number): Work => {
    let left = count;
    const run = (slice: Slice) => {
      do {
        ran.push(name);
        vi.advanceTimersByTime(1);
      } while (--left > 0 && !slice.isOver());
      return left > 0;
    };
    return { run, resume: run };
  };
  return { shares: new Shares(3), work, ran: () => ran.splice(0).join("") };
}

it("gives a node with many busy shards no more than one with a single one", async () => {
  const { shares, work, ran } = start();
  shares.take(1, work("a", 7));
  shares.take(1, work("b", 4));
  shares.take(2, work("Z", 9));
  const turns = [ran()];
  while (turns.at(-1) !== "") turns.push(await nextTurn().then(ran));
  expect(turns).toEqual(["aaaZZZ", "aaa", "ZZZ", "bbb", "ZZZ", "ab", ""]);
});

it("counts what a node sends in a row together, and forgets it after a pause", async () => {
  const { shares, work, ran } = start();
  for (const name of "abc") shares.take(1, work(name, 2));
  expect(ran()).toBe("aab");
  expect(await nextTurn().then(ran)).toBe("bcc");
  for (const name of "de") {
    shares.take(1, work(name, 3));
    vi.advanceTimersByTime(3);
  }
  expect(ran()).toBe("dddeee");
});

it("has longer slices beside a program with long turns, up to a limit", async () => {
  const { shares, work, ran } = start();
  shares.take(1, work("a", 3 + 20 + 100 + 1));
  const lengths = [ran().length];
  for (const held of [40, 5_000, 0]) {
    vi.advanceTimersByTime(held);
    lengths.push((await nextTurn().then(ran)).length);
  }
  expect(lengths).toEqual([3, 20, 100, 1]);
});
