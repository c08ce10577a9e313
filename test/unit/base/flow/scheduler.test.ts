/** Which task runs when, on a clock that only the tasks advance. */
import { setImmediate as nextTurn } from "node:timers/promises";
import { expect, it, onTestFinished, vi } from "vitest";
import { type ArrivingTask, Scheduler, type Slice } from "../../../../ts/base/flow/scheduler.ts";

function start() {
  vi.useFakeTimers({ toFake: ["performance"] });
  onTestFinished(() => void vi.useRealTimers());
  const ran: string[] = [];
  /** So many commands of a millisecond. */
  const work = (name: string, count: number): ArrivingTask => {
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
  return { scheduler: new Scheduler(3), work, ran: () => ran.splice(0).join("") };
}

it("gives a node with many busy shards no more than one with a single one", async () => {
  const { scheduler, work, ran } = start();
  scheduler.submit(1, work("a", 7));
  scheduler.submit(1, work("b", 4));
  scheduler.submit(2, work("Z", 9));
  const turns = [ran()];
  while (turns.at(-1) !== "") turns.push(await nextTurn().then(ran));
  expect(turns).toEqual(["aaaZZZ", "aaa", "ZZZ", "bbb", "ZZZ", "ab", ""]);
});

it("counts what a node sends in a row together, and forgets it after a pause", async () => {
  const { scheduler, work, ran } = start();
  for (const name of "abc") scheduler.submit(1, work(name, 2));
  expect(ran()).toBe("aab");
  expect(await nextTurn().then(ran)).toBe("bcc");
  for (const name of "de") {
    scheduler.submit(1, work(name, 3));
    vi.advanceTimersByTime(3);
  }
  expect(ran()).toBe("dddeee");
});

it("has longer slices beside a program with long turns, up to a limit", async () => {
  const { scheduler, work, ran } = start();
  scheduler.submit(1, work("a", 3 + 20 + 100 + 1));
  const lengths = [ran().length];
  for (const held of [40, 5_000, 0]) {
    vi.advanceTimersByTime(held);
    lengths.push((await nextTurn().then(ran)).length);
  }
  expect(lengths).toEqual([3, 20, 100, 1]);
});

it("stretches foreground slices with the application's turns, but not with each other", async () => {
  const { work, ran } = start();
  const scheduler = new Scheduler();
  scheduler.schedule("events", work("e", 35));
  scheduler.schedule("commands", work("c", 35));
  scheduler.schedule("remoteReads", work("r", 35));
  const lengthsAfter = async (applicationMs: number) => {
    vi.advanceTimersByTime(applicationMs);
    return (await nextTurn().then(ran)).match(/(.)\1*/g)?.map(({ length }) => length);
  };
  expect(await lengthsAfter(60)).toEqual([30, 30, 30]);
  expect(await lengthsAfter(0)).toEqual([4, 4, 4]);
  expect(await lengthsAfter(0)).toEqual([1, 1, 1]);
});

it("gives all background tasks one short slice per turn, in rotation", async () => {
  const { scheduler, work, ran } = start();
  for (const name of "ab") scheduler.schedule("background", work(name, 3));
  vi.advanceTimersByTime(1_000);
  for (const expected of ["aa", "bb", "ab", ""]) expect(await nextTurn().then(ran)).toBe(expected);
});

it("keeps serving a queue after one of its tasks throws", () => {
  const { scheduler, work, ran } = start();
  const turns: (() => void)[] = [];
  scheduler.atTurnEnd = (callback) => void turns.push(callback);
  scheduler.schedule("commands", { resume: () => expect.unreachable("broken") });
  scheduler.schedule("commands", work("a", 2));
  expect(turns.shift()).toThrow("broken");
  turns.shift()?.();
  expect([ran(), turns]).toEqual(["aa", []]);
});
