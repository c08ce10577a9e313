/** The order in which a leader proposes mutations and commands that it could not run. */

import { afterEach, beforeEach, expect, it, vi } from "vitest";
import { keyIdentity } from "../../../../ts/base/codec/key.ts";
import { scheduler } from "../../../../ts/base/flow/scheduler.ts";
import type { ValuePerKey } from "../../../../ts/index.ts";
import { ReplicaContext } from "../../../../ts/replica/machine/context.ts";
import { Refusal } from "../../../../ts/replica/machine/machine.ts";
import {
  CachedKey,
  KEY_BATCH_FAILURES_MAX,
  KEY_BATCH_FAILURES_PER_MS,
} from "../../../../ts/shard/cache/cached-key.ts";
import { Call } from "../../../../ts/shard/commands/calls.ts";
import { type Sender, Senders } from "../../../../ts/shard/commands/senders.ts";
import { notYet } from "../../../../ts/shard/format/entry.ts";
import { UniqueTerms } from "../../../../ts/shard/leader/unique/unique-terms.ts";
import { KeyQueues } from "../../../../ts/shard/leader/write/key-queues.ts";
import {
  COMMIT_RATE_WINDOW_MS,
  UNCOMMITTED_BYTES_MIN,
} from "../../../../ts/shard/leader/write/proposals.ts";
import { CommandRunner } from "../../../../ts/shard/module/command.ts";

const numbers: ValuePerKey<number, string, number, number, null, number> = {
  command(_before, _size, _key, value) {
    if (value < 0) throw new Error("below 0");
    return [value, 1, value, 1];
  },
  query: (value) => [value, 1],
};

// Freeze the clock so that no time slice expires.
beforeEach(() => void vi.useFakeTimers({ toFake: ["setTimeout", "performance"] }));
afterEach(() => void vi.useRealTimers());

/** Creates key queues that record their proposals and results in the given arrays. */
function createQueues(
  written: string[],
  results: string[],
  mayPropose = (_group: number, _commands: number) => true,
) {
  const ignore = () => undefined;
  const shard = { group: 1, gate: null, owns: () => true, has: () => true, answer: ignore };
  const key = new CachedKey(shard, "key", keyIdentity("key"), 0, 0, 0);
  const workedOff = vi.fn();
  const lines: KeyQueues = new KeyQueues({
    conflicted: ignore,
    insertsTerm: ignore,
    unique: new UniqueTerms(undefined as never),
    engine: {
      findRecord: () => null,
      tryFindRecord: () => null,
      findRecords: () => Promise.reject(),
      ...{
        findChunks: () => Buffer.alloc(0),
        excessIdSessions: () => null,
        pendingHookEvents: () => null,
      },
      ...{ findId: () => null, shardInfo: () => null },
      ...{ mayPropose, shouldProposeEarly: () => true },
      propose: (_group, number) => void written.push(`entry ${number}`),
    },
    ...{ group: 1, node: 1, time: new ReplicaContext(ignore) },
    idBudget: undefined as never,
    resume: (run) => run(),
    heap: { bytesMax: 0, isOverfull: false, trim: ignore },
    runner: new CommandRunner("numbers", numbers),
    alarmRunner: new CommandRunner("numbers", numbers),
    settled: ({ request }, result) =>
      void results.push(`${request}: ${result instanceof Refusal ? result.code : result}`),
    take: (call) => lines.take((call.key ?? key) as CachedKey, call),
    ...{ observer: () => null, batchCommitted: ignore, becameIdle: ignore },
    ...{
      alarmFailed: ignore,
      stepTimedOut: ignore,
      setWeight: ignore,
      resumed: ignore,
      madeProgress: workedOff,
      failed: ignore,
      expiry: () => null,
      scheduleDue: ignore,
      expose: ignore,
    },
  });
  return { lines, key, workedOff };
}

function callOf(sender: Sender, request: number): Call {
  const call = new Call(null, sender, request, false, 0, 0);
  call.argument = request;
  return call;
}

it("a command on an unowned key is proposed before those that run once it is owned", () => {
  const written: string[] = [];
  const { lines, key } = createQueues(written, []);
  const sender = new Senders().own(1, 1);
  const earlier = () => void written.push("earlier");
  lines.send({ call: callOf(sender, 1), write: earlier, onResult: () => undefined });
  lines.take(key, callOf(sender, 2));
  expect(written).toEqual(["earlier", "entry 1"]);
  lines.flush();
  expect(written).toEqual(["earlier", "entry 1", "entry 2"]);
});

it("a long queue drains in order, handles each command at most twice, and reports progress", () => {
  const results: string[] = [];
  const { lines, key, workedOff } = createQueues([], results);
  vi.spyOn(key, "isFull", "get").mockReturnValue(true);
  const take = vi.spyOn(lines, "take");
  const sender = new Senders().own(1, 1);
  const requests = Array.from({ length: 100 }, (_, at) => at + 1);
  for (const request of requests) lines.take(key, callOf(sender, request));
  for (const entry of requests) {
    lines.flush();
    lines.committed(entry, entry, entry - 1, new Map(), 0);
  }
  expect(results).toEqual(requests.map((request) => `${request}: ${request}`));
  expect(take.mock.calls.length).toBeLessThan(2 * requests.length);
  expect(workedOff.mock.calls.length).toBeGreaterThanOrEqual(requests.length - 2);
});

it("failures per batch are limited, the limit grows while commits are slow, and order is kept", () => {
  const results: string[] = [];
  const { lines, key } = createQueues([], results);
  const sender = new Senders().own(1, 1);
  const more = [1, 2].map((ms) => KEY_BATCH_FAILURES_MAX + ms * KEY_BATCH_FAILURES_PER_MS);
  const expected = [
    ...Array(1 + KEY_BATCH_FAILURES_MAX / KEY_BATCH_FAILURES_PER_MS).fill(KEY_BATCH_FAILURES_MAX),
    ...more,
  ];
  const requests = Array.from(
    { length: 2 * expected.reduce((all, each) => all + each) },
    (_, at) => at + 1,
  );
  const fails = (request: number) => request % 2 === 0;
  for (const request of requests) {
    const call = callOf(sender, request);
    if (fails(request)) call.argument = -1;
    lines.take(key, call);
  }
  const failures = expected.map((_, at) => {
    const { length } = results;
    lines.flush();
    vi.advanceTimersByTime(50);
    lines.committed(at + 1, at + 1, at, new Map(), performance.now());
    return (results.length - length) / 2;
  });
  expect(failures).toEqual(expected);
  expect(results).toEqual(requests.map((it) => `${it}: ${fails(it) ? "COMMAND_FAILED" : it}`));
});

it("uncommitted bytes are limited by recent throughput, and progress is reported", () => {
  const written: string[] = [];
  const { lines, key, workedOff } = createQueues(written, []);
  const sender = new Senders().own(1, 1);
  for (let at = 1; at <= 60; at++) {
    const call = callOf(sender, at);
    call.argument = "x".repeat(UNCOMMITTED_BYTES_MIN);
    call.key = new CachedKey(key.shard, at, keyIdentity(at), at, at, 0);
    lines.take(call.key as CachedKey, call);
  }
  let entry = 0;
  const round = (pause: number) => {
    lines.flush();
    const { length } = written.splice(0);
    for (let left = length; left > 0; left--)
      lines.committed(++entry, entry, entry - 1, new Map(), entry * pause);
    return length;
  };
  const [first, , third] = [round(0), round(0), round(0)];
  round(2 * COMMIT_RATE_WINDOW_MS);
  expect(first).toBe(1);
  expect(third).toBeGreaterThan(3);
  expect(round(2 * COMMIT_RATE_WINDOW_MS)).toBeLessThan(3);
  expect(workedOff).toHaveBeenCalledTimes(entry);
});

it("commands that wait for a round are flushed before an urgent entry", () => {
  const written: string[] = [];
  const { lines, key } = createQueues(written, [], () => false);
  const sender = new Senders().own(1, 1);
  for (const request of [1, 2]) {
    lines.take(key, callOf(sender, request));
    lines.endTurn();
  }
  expect(written).toEqual([]);
  lines.sendAlone({
    call: null,
    write: () => void written.push("ends"),
    onResult: () => undefined,
  });
  expect(written).toEqual(["entry 1", "ends", "entry 2"]);
  lines.send({ call: null, write: () => void written.push("step"), onResult: () => undefined });
  lines.endTurn();
  expect(written.slice(3)).toEqual(["step", "entry 3"]);
});

it("commands behind a rejected one are refused without affecting other senders", () => {
  const results: string[] = [];
  const { lines, key } = createQueues([], results);
  const [one, other] = [new Senders().own(1, 1), new Senders().own(2, 1)] as const;
  const take = (sender: Sender, ...requests: number[]) => {
    for (const request of requests) lines.take(key, callOf(sender, request));
    lines.flush();
  };
  take(one, 5);
  take(one, 6);
  take(other, 1);
  lines.committed(1, 1, 0, new Map([[0, [notYet()]]]), 0);
  expect(results.splice(0)).toEqual(["5: NOT_YET", "6: NOT_YET"]);
  lines.flush();
  take(one, 7);
  expect(results.splice(0)).toEqual(["7: NOT_YET"]);
  lines.committed(2, 2, 0, new Map(), 0);
  expect(results.splice(0)).toEqual(["1: 1"]);
  take(one, 5);
  lines.committed(3, 3, 1, new Map(), 0);
  // Earlier commands still await their retry.
  take(one, 8);
  expect(results.splice(0)).toEqual(["5: 5", "8: NOT_YET"]);
  take(one, 6, 7, 8);
  lines.committed(4, 4, 2, new Map(), 0);
  expect(results.splice(0)).toEqual(["6: 6", "7: 7", "8: 8"]);
  take(one, 9);
  lines.committed(5, 5, 3, new Map([[0, [notYet()]]]), 0);
  // The sender has abandoned request 9.
  one.acknowledged = 10;
  take(one, 11);
  lines.committed(6, 6, 3, new Map(), 0);
  expect(results).toEqual(["9: NOT_YET", "11: 11"]);
});

it("reports its pending commands, and proposes at the end of the turn in which a round is due", async () => {
  const [written, pending] = [[] as string[], [] as number[]];
  const { lines, key } = createQueues(written, [], (_, commands) => pending.push(commands) < 0);
  const sender = new Senders().own(1, 1);
  for (const request of [1, 2, 3, 4]) {
    if (request === 2) key.seal();
    if (request === 4) lines.roundDue();
    lines.take(key, callOf(sender, request));
    lines.endTurn();
  }
  expect([pending, written]).toEqual([[1, 2, 2], []]);
  await scheduler.turnEnd();
  expect(written).toEqual(["entry 1"]);
});

it("an early entry is no smaller than those whose outcome the host has yet to handle", () => {
  const { lines, key } = createQueues([], []);
  const sender = new Senders().own(1, 1);
  let request = 0;
  const sizeOfNextEntry = () => {
    const before = request;
    do {
      const other = new CachedKey(key.shard, ++request, request, 0, 0, 0);
      lines.take(other, callOf(sender, request));
      vi.advanceTimersByTime(1);
    } while (!lines.isFull);
    lines.flush();
    return request - before;
  };
  expect(Array.from({ length: 4 }, sizeOfNextEntry)).toEqual([16, 16, 32, 64]);
  for (const entry of [1, 2, 3]) lines.committed(entry, entry, 0, new Map(), 0);
  expect(sizeOfNextEntry()).toBe(64);
  lines.clear();
  expect(sizeOfNextEntry()).toBe(16);
});
