/** When a leader writes an entry though the event loop's turn is not over. */
import { afterEach, beforeEach, expect, it, vi } from "vitest";
import { Pace } from "../../ts/leader/pace.ts";
import { ENTRY_LINES_MAX, TURN_LINES_MIN } from "../../ts/limits.ts";

/** Milliseconds that a command takes, and that the log does. */
const COMMAND_MS = 0.01;
const [QUICK_MS, SLOW_MS] = [0.3, 20];

let now = 0;
beforeEach(() => void vi.spyOn(performance, "now").mockImplementation(() => now));
afterEach(() => void vi.restoreAllMocks());

/** The sizes of the entries that a turn with so many lines is written in, beside so many entries of other shards. */
function entriesOf(pace: Pace, lines: number, others = 0): number[] {
  const entries: number[] = [];
  let open = 0;
  for (let line = 1; line <= lines; line++) {
    now += COMMAND_MS;
    if (!pace.isFull(++open, others + entries.length) && line < lines) continue;
    pace.wrote(open);
    entries.push(open);
    open = 0;
  }
  pace.turnEnds();
  pace.arrived(lines);
  return entries;
}

/** A pace behind many such turns, each of which has waited for the log. */
function behindTurns(lines: number, logMs: number, pace = new Pace()): Pace {
  for (let turn = 0; turn < 200; turn++) {
    entriesOf(pace, lines);
    now += logMs;
  }
  return pace;
}

it("writes the first of many lines at once, and then as many as are on their way", () => {
  expect(entriesOf(behindTurns(100, QUICK_MS), 100)).toEqual([16, 16, 32, 36]);
});

it("has the lines of a short turn go together", () => {
  const few = TURN_LINES_MIN - 1;
  expect(entriesOf(behindTurns(few, QUICK_MS), few)).toEqual([few]);
});

it("has them go together for as long as the log is slow", () => {
  const pace = behindTurns(256, SLOW_MS, behindTurns(256, QUICK_MS));
  expect(entriesOf(pace, 256)).toEqual([256]);
  expect(entriesOf(behindTurns(256, QUICK_MS, pace), 256)[0]).toBe(16);
});

it("has them go together where other shards keep the log busy", () => {
  expect(entriesOf(behindTurns(100, QUICK_MS), 100, 8)).toEqual([100]);
});

it("limits an entry all the same", () => {
  expect(Math.max(...entriesOf(behindTurns(1, SLOW_MS), 5_000, 8))).toBe(ENTRY_LINES_MAX);
});

it("knows how long the last turn was, though others had nothing", () => {
  const pace = behindTurns(100, QUICK_MS);
  entriesOf(pace, 0);
  expect(entriesOf(pace, 20)).toEqual([16, 4]);
});
