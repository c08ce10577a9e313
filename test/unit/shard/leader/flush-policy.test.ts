/** When a leader proposes an entry before the event-loop turn ends. */
import { afterEach, beforeEach, expect, it, vi } from "vitest";
import {
  ENTRY_MUTATIONS_MAX,
  FlushPolicy,
  TURN_MUTATIONS_MIN,
} from "../../../../ts/shard/leader/write/proposals.ts";

/** Simulated durations of a command and of a commit. */
const COMMAND_MS = 0.01;
const [QUICK_MS, SLOW_MS] = [0.3, 20];

let now = 0;
beforeEach(() => void vi.spyOn(performance, "now").mockImplementation(() => now));
afterEach(() => void vi.restoreAllMocks());

/** Simulates one turn and returns its entry sizes. Other shards have `others` entries in flight. */
function entriesOf(policy: FlushPolicy, mutations: number, others = 0): number[] {
  const entries: number[] = [];
  let open = 0;
  for (let mutation = 1; mutation <= mutations; mutation++) {
    now += COMMAND_MS;
    if (!policy.isFull(++open, others + entries.length) && mutation < mutations) continue;
    policy.proposed(open);
    entries.push(open);
    open = 0;
  }
  policy.turnEnds();
  policy.completed(mutations);
  return entries;
}

/** Trains a policy on 200 turns with the given commit latency. */
function trainedPolicy(mutations: number, logMs: number, policy = new FlushPolicy()): FlushPolicy {
  for (let turn = 0; turn < 200; turn++) {
    entriesOf(policy, mutations);
    now += logMs;
  }
  return policy;
}

it("a long turn flushes early, then in entries as large as the amount in flight", () => {
  expect(entriesOf(trainedPolicy(100, QUICK_MS), 100)).toEqual([16, 16, 32, 36]);
});

it("a short turn produces one entry", () => {
  const few = TURN_MUTATIONS_MIN - 1;
  expect(entriesOf(trainedPolicy(few, QUICK_MS), few)).toEqual([few]);
});

it("a turn produces one entry while commits are slow", () => {
  const policy = trainedPolicy(256, SLOW_MS, trainedPolicy(256, QUICK_MS));
  expect(entriesOf(policy, 256)).toEqual([256]);
  expect(entriesOf(trainedPolicy(256, QUICK_MS, policy), 256)[0]).toBe(16);
});

it("a turn produces one entry while other shards keep the log busy", () => {
  expect(entriesOf(trainedPolicy(100, QUICK_MS), 100, 8)).toEqual([100]);
});

it("an entry never exceeds the mutation limit", () => {
  expect(Math.max(...entriesOf(trainedPolicy(1, SLOW_MS), 5_000, 8))).toBe(ENTRY_MUTATIONS_MAX);
});

it("an empty turn does not reset the estimated turn length", () => {
  const policy = trainedPolicy(100, QUICK_MS);
  entriesOf(policy, 0);
  expect(entriesOf(policy, 20)).toEqual([16, 4]);
});
