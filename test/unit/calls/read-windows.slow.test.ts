/** Backpressure for remote reads: excess reads queue at the caller and block no other group. */
import { setImmediate as turn } from "node:timers/promises";
import { expect, onTestFinished, test, vi } from "vitest";
import { encodeValue } from "../../../ts/base/codec/value.ts";
import { CallClock } from "../../../ts/base/flow/deadline.ts";
import { READS_RELEASED_PER_TURN, TIME_LIMIT_CHECK_MS } from "../../../ts/base/limits.ts";
import {
  type CallSettings,
  commandError,
  DEFAULT_CALL,
  DEFAULT_CALL_MS,
  OWN_CALL,
  overloadError,
  queryError,
  STACKS_PER_SECOND_MAX,
} from "../../../ts/calls/call.ts";
import {
  READ_SHEDDING_THRESHOLD,
  READS_PER_CALL_MAX,
  READS_WEIGHT_MAX,
  ReadWindows,
} from "../../../ts/calls/read/read-rpc.ts";
import { QueueMembership, ReadWaitQueues } from "../../../ts/calls/read/wait-queues.ts";
import { DataMachine } from "../../../ts/replica/machine/data-machine.ts";
import { Refusal } from "../../../ts/replica/machine/machine.ts";
import { Network, type Node } from "./network.ts";

const [GROUP, OTHER] = [9, 10];
/** Number of large answers that may be in flight. */
const WINDOW_SIZE = 16;
const LARGE = "x".repeat(READS_WEIGHT_MAX / WINDOW_SIZE);
const PATIENT = { timeout: 600_000 };

/** Node 3 leads both groups and has answered node 1 once. The test releases further answers. */
async function cluster(answer: () => string = () => LARGE) {
  const network = new Network([1, 2, 3]);
  const [one, two, three] = [1, 2, 3].map((id) => network.node(id)) as [Node, Node, Node];
  one.stopTime();
  const ran: unknown[] = [];
  const query = (_state: unknown, argument: unknown) => ran.push(argument) && answer();
  for (const group of [GROUP, OTHER]) {
    network.members.set(group, [3, 2]);
    for (const node of [two, three]) {
      node.attach(group, () => new DataMachine({ init: () => 0, command: () => [0, 0], query }));
      node.follow(group, 3);
    }
    three.lease(group, true);
  }
  let arrive = () => {};

  /** Starts reads and counts their outcomes. */
  function read(count: number, call: Partial<CallSettings> = {}, group = GROUP) {
    const ends: Record<string, number> = {};
    const note = (end: string) => Object.assign(ends, { [end]: (ends[end] ?? 0) + 1 });
    for (let at = 0; at < count; at++) {
      one.reads.read(group, encodeValue(at), { ...DEFAULT_CALL, ...call }, {}).then(
        () => note("ok"),
        ({ code }) => note(code),
      );
    }
    return ends;
  }

  async function advanceTime(milliseconds = 0) {
    await vi.advanceTimersByTimeAsync(milliseconds);
    for (let left = 20; left > 0; left--) await turn();
  }

  /** Releases the pending answers `count` times, each after a delay. */
  async function rounds(count: number, milliseconds = 0) {
    for (let left = count; left > 0; left--) {
      await advanceTime(milliseconds);
      arrive();
      three.slowUntil = new Promise<void>((resolve) => {
        arrive = resolve;
      });
      await advanceTime();
    }
  }

  read(1);
  await rounds(1);
  ran.length = 0;
  return { one, two, three, ran, read, pass: advanceTime, rounds };
}

test("large reads are sent to the leader once each, in order, as earlier answers arrive", async () => {
  const { two, ran, read, rounds } = await cluster();
  const ends = read(5 * WINDOW_SIZE);
  await rounds(1, 300);
  expect([ends, ran.length]).toEqual([{ ok: WINDOW_SIZE }, 2 * WINDOW_SIZE]);
  await rounds(4, 300);
  expect(ends).toEqual({ ok: 5 * WINDOW_SIZE });
  expect(ran).toEqual([...Array(5 * WINDOW_SIZE).keys()]);
  expect(two.called).toBe(0);
});

test("a stall of the caller's event loop does not mark the leader unresponsive", async () => {
  const { two, read, pass: advanceTime } = await cluster(() => "");
  const ends = read(10);
  await advanceTime(DEFAULT_CALL.timeout / 2);
  // The attempt's timer fires although the call clock has not ticked.
  const clock = vi.spyOn(CallClock.prototype as unknown as { tick(): void }, "tick");
  clock.mockImplementation(() => undefined);
  await advanceTime(DEFAULT_CALL.timeout / 2 + 1);
  clock.mockRestore();
  expect([ends, two.called]).toEqual([{}, 0]);
  await advanceTime(DEFAULT_CALL.timeout);
  expect(two.called).toBeGreaterThan(0);
});

test("the number of slow reads in flight is limited", async () => {
  const { ran, read, pass: advanceTime } = await cluster(() => vi.advanceTimersByTime(10) && "");
  read(100, PATIENT);
  await advanceTime();
  expect(ran).toHaveLength(21);
});

test("a light read does not queue at the leader behind its node's slow reads", async () => {
  const { ran, read, pass: advanceTime } = await cluster(() => vi.advanceTimersByTime(10) && "");
  read(20, PATIENT);
  read(1, PATIENT, OTHER);
  await advanceTime();
  expect(ran).toHaveLength(21);
  expect(ran.lastIndexOf(0)).toBeLessThan(10);
});

test("thousands of small reads are sent without waiting", async () => {
  const { ran, read, pass: advanceTime } = await cluster(() => "");
  read(10_000);
  await advanceTime();
  expect(ran).toHaveLength(10_000);
});

test("an unresponsive group leaves capacity for other groups", async () => {
  const { three, read, pass: advanceTime } = await cluster();
  const stuck = read(10 * WINDOW_SIZE);
  await advanceTime();
  three.slowUntil = undefined;
  const others = read(2 * WINDOW_SIZE, {}, OTHER);
  await advanceTime();
  expect([stuck, others]).toEqual([{}, { ok: 2 * WINDOW_SIZE }]);
});

test("internal reads bypass the queue", async () => {
  const { three, read, pass: advanceTime } = await cluster();
  const stuck = read(10 * WINDOW_SIZE);
  await advanceTime();
  three.slowUntil = undefined;
  const own = read(2 * WINDOW_SIZE, OWN_CALL);
  await advanceTime();
  expect([stuck, own]).toEqual([{}, { ok: 2 * WINDOW_SIZE }]);
});

test("queued reads that time out or are aborted never run", async () => {
  const { ran, read, rounds } = await cluster();
  const caller = new AbortController();
  const ends = [
    read(5 * WINDOW_SIZE),
    read(3, { timeout: 250, retry: 0 }),
    read(3, { signal: caller.signal }),
  ];
  await rounds(3, 100);
  caller.abort();
  expect(ends[1]).toEqual({ TIMEOUT: 3 });
  await rounds(3);
  expect(ends).toEqual([{ ok: 5 * WINDOW_SIZE }, { TIMEOUT: 3 }, { ABORTED: 3 }]);
  expect(ran).toHaveLength(5 * WINDOW_SIZE);
});

test("queued reads fail over when the leader stops responding", async () => {
  const { two, three, read, pass: advanceTime } = await cluster();
  three.state = "silent";
  const ends = read(4 * WINDOW_SIZE);
  two.lead(GROUP);
  await advanceTime(DEFAULT_CALL.timeout + 100);
  expect(ends).toEqual({ ok: 4 * WINDOW_SIZE });
});

test("after a timeout, reads with a long actual or expected queueing delay are shed", async () => {
  const { read, pass: advanceTime, rounds } = await cluster();
  const hasty = { timeout: 2_000, retry: 0 };
  const patient = read(20 * WINDOW_SIZE, PATIENT);
  const first = read(1, hasty);
  await rounds(4, 250);
  const later = read(5, hasty);
  await rounds(5, 250);
  const last = read(5, hasty);
  await advanceTime();
  expect([first, later, last]).toEqual([{ TIMEOUT: 1 }, { OVERLOADED: 5 }, { OVERLOADED: 5 }]);
  await rounds(11);
  expect(patient).toEqual({ ok: 20 * WINDOW_SIZE });
});

test("a read that cannot meet its deadline is rejected immediately, but not after a single pause", async () => {
  const { read, pass: advanceTime, rounds } = await cluster();
  read(READ_SHEDDING_THRESHOLD + 10 * WINDOW_SIZE, PATIENT);
  await rounds(2, 400);
  const early = read(1);
  await rounds(3, 400);
  const ends = [early, read(1), read(1, PATIENT)];
  await advanceTime();
  expect(ends).toEqual([{}, { OVERLOADED: 1 }, {}]);
});

test("progress extends the timeout of reads sent to a substitute leader", async () => {
  const { one, three, read, pass: advanceTime, rounds } = await cluster();
  one.ledInPlace.add(GROUP);
  const burst = read(32 * WINDOW_SIZE);
  await rounds(6, 400);
  const beyond = read(1);
  await advanceTime();
  expect(beyond).toEqual({ OVERLOADED: 1 });
  await rounds(24, 400);
  three.state = "silent";
  await advanceTime(DEFAULT_CALL_MS / 2);
  expect(burst).toEqual({ ok: 30 * WINDOW_SIZE });
  await advanceTime(DEFAULT_CALL_MS);
  expect(burst).toEqual({ ok: 30 * WINDOW_SIZE, TIMEOUT: 2 * WINDOW_SIZE });
});

test("reads that have already queued locally are neither shed nor timed out while answers arrive", async () => {
  const { read, pass: advanceTime, rounds } = await cluster();
  const first = read(32 * WINDOW_SIZE, { hasWaited: true });
  await rounds(6, 400);
  const later = read(WINDOW_SIZE, { hasWaited: true });
  await advanceTime();
  await rounds(27, 400);
  expect([first, later]).toEqual([{ ok: 32 * WINDOW_SIZE }, { ok: WINDOW_SIZE }]);
});

test("an idle node receives a half-full batch early", async () => {
  const { three, read, pass: advanceTime } = await cluster(() => "");
  for (const calls of [2, 1]) {
    three.called = 0;
    read(READS_PER_CALL_MAX);
    await advanceTime();
    expect(three.called).toBe(calls);
  }
});

const refusal = new Refusal("COMMAND_FAILED", "sold out");

test.each([
  () => overloadError("query_queue_delay", {}),
  () => commandError(refusal, {}),
  () => queryError(refusal, {}),
])("only the first errors in each second capture a stack trace: %#", async (make) => {
  await cluster();
  const { stackTraceLimit } = Error;
  const hasStack = () => make().stack?.includes("\n");
  for (const _second of [1, 2]) {
    vi.advanceTimersByTime(60_000);
    expect(Array.from({ length: 2 * STACKS_PER_SECOND_MAX }).filter(hasStack)).toHaveLength(
      STACKS_PER_SECOND_MAX,
    );
  }
  expect(Error.stackTraceLimit).toBe(stackTraceLimit);
});

test.each([true, false])(
  "a long read queue expires over several turns (free capacity: %s)",
  async (hasRoom) => {
    vi.useFakeTimers({ toFake: ["setTimeout"] });
    onTestFinished(() => void vi.useRealTimers());
    const windows = new ReadWindows(() => 0);
    const window = windows.of(GROUP, DEFAULT_CALL, 3);
    window.group.weigh(READS_WEIGHT_MAX);
    const weight = windows.enter(window);
    let lapsed = 0;
    for (let left = 2.5 * READS_RELEASED_PER_TURN; left > 0; left--)
      windows.hold(window, { expire: () => ++lapsed > 0, go: () => expect.unreachable() }, false);
    if (hasRoom) windows.leave([{ window, weight }]);
    else vi.advanceTimersByTime(TIME_LIMIT_CHECK_MS);
    for (const turns of [1, 2, 2.5]) {
      expect(lapsed).toBe(turns * READS_RELEASED_PER_TURN);
      await turn();
    }
  },
);

test("many reads waiting for a leader resume over several turns", async () => {
  const lines = new ReadWaitQueues({ onceLeaderChanged: () => () => undefined });
  const places = Array.from({ length: 3 * READS_RELEASED_PER_TURN }, () => new QueueMembership());
  const awaited = { name: "leader", group: GROUP, interval: PATIENT.timeout };
  let woken = 0;
  const waits = places.map((place) =>
    lines.wait(place, awaited, PATIENT.timeout, undefined).then(() => woken++),
  );
  const over = turn();
  lines.leave(places[0]!);
  await over;
  expect(woken).toBe(READS_RELEASED_PER_TURN);
  await Promise.all(waits);
});
