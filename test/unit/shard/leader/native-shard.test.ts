/** The leader's side of a native shard, over a recording engine. */

import { afterEach, beforeEach, expect, it, vi } from "vitest";
import { Reader, readByte } from "../../../../ts/base/codec/reader.ts";
import { encodeValue } from "../../../../ts/base/codec/value.ts";
import type { ValuePerKey } from "../../../../ts/index.ts";
import type { NativeEngine } from "../../../../ts/replica/addon/engine-types.ts";
import { toEventBuffer } from "../../../../ts/replica/addon/event-buffer.ts";
import { EVENT, EVENT_TYPE } from "../../../../ts/replica/addon/frames.ts";
import { CacheEvictor } from "../../../../ts/shard/cache/key-cache.ts";
import { readLong } from "../../../../ts/shard/format/fields.ts";
import { NativeShard } from "../../../../ts/shard/leader/native-shard.ts";
import { UNINITIALIZED_INFO } from "../../../../ts/shard/leader/shard-status.ts";
import { LoadedValues } from "../../../../ts/shard/leader/transactions/loaded-values.ts";
import { shardRead } from "../../../../ts/shard/protocol/requests.ts";
import { DecodeLimiter } from "../../../../ts/shard/read-cache/key-lookup.ts";
import { eventFrames } from "../../../simulation/frames.ts";
import { entryOf, type SentCommand } from "../../replica/host/support.ts";

const GROUP_TIME = 1_700_000_000_000;
/** The shard owns the hashes below this value. */
const OWNED_END = 1_000;

type Times = ValuePerKey<number, string, number, number, null, number>;

// Freeze the clock so that no time slice expires.
beforeEach(() => void vi.useFakeTimers({ toFake: ["performance"] }));
afterEach(() => void vi.useRealTimers());

/** Records the time that each command sees. */
function timesModule(seen: number[]): Times {
  return {
    command: (_before, _size, _key, value, { now }) => {
      seen.push(now);
      return [value, 1, value, 1];
    },
    query: (value) => [value, 1],
  };
}

/** The record that the engine returns for every key, and the engine's clock. */
interface Stored {
  found: Buffer | null;
  now: number;
}

/** Creates a shard that does not lead yet, and records its calls to the engine. */
function createShard(module: Times, record: Stored = { found: null, now: GROUP_TIME }) {
  const entries: Buffer[] = [];
  const answered: number[] = [];
  const pendingEvents: Buffer[] = [];
  const failures: unknown[] = [];
  let isOpen = true;
  const standing = { ...UNINITIALIZED_INFO, end: OWNED_END, status: "serving" };
  const engine = {
    shardInfo: () => (isOpen ? standing : null),
    shardSummary: () => (isOpen ? standing : null),
    groupTime: () => record.now,
    timeOfDay: () => record.now,
    resumeTimeFrom: (_group: number, time: number) => {
      record.now = Math.max(record.now, time);
    },
    findRecord: () => record.found,
    tryFindRecord: () => record.found,
    pendingHookEvents: () => Buffer.concat([Buffer.alloc(32), ...pendingEvents.splice(0, 1)]),
    describeTransactions: () => null,
    collectDue: () => Promise.resolve(Buffer.alloc(16)),
    completeRun: (ticket: number) => answered.push(ticket) > 0,
    mayPropose: () => true,
    shouldProposeEarly: () => false,
    propose: (_group: number, _number: number, entry: Uint8Array, length: number) => {
      entries.push(Buffer.from(entry.slice(0, length)));
    },
  } as unknown as NativeEngine;
  const ignore = () => undefined;
  const callers = {
    openFrom: () => 0,
    acknowledged: () => 0,
    evicted: ignore,
    settled: ignore,
    returnToCaller: ignore,
    madeProgress: ignore,
  };
  const place = {
    engine,
    node: 1,
    callers,
    callerSession: { node: 1, incarnation: 1 },
    submitter: callers,
    heap: new CacheEvictor(2 ** 30),
    decodeLimiter: new DecodeLimiter(),
    spool: { hold: () => expect.unreachable(), find: () => undefined },
    failed: (error: unknown) => void failures.push(error),
    transactionPeers: {
      sendToOwner: () => expect.unreachable(),
      probe: () => expect.unreachable(),
      checkWindow: () => expect.unreachable(),
      metrics: { recoveries: 0 },
      loadedValues: new LoadedValues(),
    },
    notifyChanged: () => undefined,
    notifyOfEntry: () => undefined,
    hasOthers: () => false,
    isListening: false,
    idBudget: undefined as never,
    erasure: { withinMs: 86_400_000, canRetireIds: () => false },
    sendResults: () => Promise.reject(),
  };
  const shard = new NativeShard({
    ...{ keyspace: "times", group: 1, module: module as never, index: new Map(), place },
  });
  const give = (type: number, event: Buffer) =>
    shard.handle(type, toEventBuffer(event), EVENT.rest);
  return {
    ...{ shard, entries, answered, pendingEvents, failures },
    /** Delivers commands forwarded by another node. */
    run: (node: number, ticket: number, ...batches: readonly (readonly SentCommand[])[]) => {
      const common = { node, incarnation: 1, number: ticket, acknowledged: 0 };
      const entry = entryOf(batches.map((commands) => ({ ...common, commands })));
      const request = { ticket, follows: 0, wantsResults: true };
      give(EVENT_TYPE.run, eventFrames.run(1, request, entry));
      shard.flush();
    },
    close: () => {
      isOpen = false;
    },
    notTaken: (number: number) =>
      give(EVENT_TYPE.entryFailed, eventFrames.notTaken(1, number, true)),
    taken: (number: number, told: readonly number[] = []) => {
      const entry = { number, index: number, since: 0 };
      give(EVENT_TYPE.entryApplied, eventFrames.taken(1, entry, Uint8Array.from(told)));
      shard.flush();
    },
  };
}

it("commands queued before leadership see the group's time, not the local clock", () => {
  const seen: number[] = [];
  const { shard, run, entries } = createShard(timesModule(seen));
  shard.lead(false, true);
  run(2, 1, [{ request: 0, argument: 1, key: "a" }]);
  shard.lead(true, true);
  expect(seen).toEqual([GROUP_TIME]);
  const reader = new Reader(entries[0] as Buffer);
  readByte(reader);
  readLong(reader);
  expect(readLong(reader)).toBe(GROUP_TIME);
});

it.each([
  { fate: "may yet be committed", answer: null, behind: 0 },
  { fate: "was discarded", answer: "notTaken", behind: 3_600_000 },
] as const)("a new term's clock accounts for an earlier entry that $fate", ({ answer, behind }) => {
  const seen: number[] = [];
  const record = { found: null, now: GROUP_TIME };
  const led = createShard(timesModule(seen), record);
  led.shard.lead(true, true);
  led.run(2, 1, [{ request: 0, argument: 1, key: "a" }]);
  if (answer !== null) led[answer](1);
  led.shard.lead(false, false);
  // The clock was set back, and the engine has forgotten the former term's time.
  record.now -= 3_600_000;
  led.shard.lead(true, true);
  led.run(2, 2, [{ request: 1, argument: 1, key: "b" }]);
  expect(seen).toEqual([GROUP_TIME, GROUP_TIME - behind]);
});

it("retry responses for a key are sent in call order", () => {
  const { shard, run, taken, answered } = createShard(timesModule([]));
  const [owned, moved] = [
    { key: "a", hash: 1 },
    { key: "b", hash: OWNED_END },
  ];
  const movedAt = (place: number) => [1, place, 1, 1, 9];
  shard.lead(true, true);
  run(2, 1, [{ request: 0, argument: 1, ...owned }]);
  // The first command waits for the previous one to commit; the others' key has moved.
  run(3, 2, [
    { request: 0, argument: 2, ...owned },
    { request: 1, argument: 3, ...moved },
  ]);
  run(3, 3, [{ request: 2, argument: 4, ...moved }]);
  taken(2, movedAt(0));
  taken(3, movedAt(0));
  taken(1);
  taken(4);
  expect(answered).toEqual([1, 2, 3]);
});

it("every attempt of a parked command is answered", () => {
  const { shard, run, taken, answered } = createShard(timesModule([]));
  const command = { request: 0, argument: 1, key: "a", hash: OWNED_END };
  const parked = [1, 0, 1, 6];
  const released = [3, 3, 1, 0, 1, 9];
  shard.lead(true, true);
  for (const ticket of [1, 2]) {
    run(3, ticket, [command]);
    taken(ticket, parked);
  }
  run(2, 3, [command]);
  taken(3, [1, 0, 1, 1, 9, ...released]);
  expect(answered.sort()).toEqual([1, 2, 3]);
});

it("a cancelled command on a moved key is redirected like any other", () => {
  const { shard, run, taken, answered, failures } = createShard(timesModule([]));
  shard.lead(true, true);
  const common = { argument: null, key: "a", hash: OWNED_END };
  run(2, 1, [
    { request: 0, isWithdrawn: true, ...common },
    { request: 1, ...common },
  ]);
  taken(1, [1, 0, 1, 1, 9, 1, 1, 1, 1, 9]);
  expect([answered, failures]).toEqual([[1], []]);
});

it("a forwarded entry is answered once, even if its first commands complete immediately", () => {
  const { shard, run, taken, answered } = createShard(timesModule([]));
  shard.lead(true, true);
  const unknown = { request: 0, argument: { type: "no such command" } };
  run(2, 1, [unknown], [{ request: 1, argument: 1, key: "a", hash: 1 }]);
  expect(answered).toEqual([]);
  taken(1);
  expect(answered).toEqual([1]);
});

it("the hook receives an entry that commits after the leader abandoned it", () => {
  const { shard, run, taken, notTaken, pendingEvents } = createShard(timesModule([]));
  const told: unknown[] = [];
  const ignore = () => undefined;
  shard.lead(true, true);
  shard.observer = {
    committed: (_before, _size, key) => void told.push(key),
    ...{ hookFailed: ignore, changed: ignore },
  };
  run(2, 1, [{ request: 0, argument: 1, key: "a", hash: 1 }]);
  notTaken(2);
  const part = (bytes: Uint8Array) => [bytes.length, ...bytes];
  const [key, value] = [part(encodeValue("a")), part(encodeValue(1))];
  // Event at index 1: key, argument, result, no before image, after image.
  pendingEvents.push(Buffer.from([1, ...key, ...value, 1, 0, ...value, 0, 1, 0, ...value]));
  taken(1);
  expect(told).toEqual(["a"]);
});

it("the hook receives expiry events left pending while there was no leader", () => {
  const { shard, pendingEvents } = createShard(timesModule([]));
  const told: unknown[] = [];
  const ignore = () => undefined;
  shard.observer = {
    ...{ observesCommands: false, committed: ignore, hookFailed: ignore, changed: ignore },
    expired: (value, size, key) => void told.push([value, size, key]),
  };
  const part = (bytes: Uint8Array) => [bytes.length, ...bytes];
  // Event at index 1: key, no argument, no result, before image, no after image.
  pendingEvents.push(
    Buffer.from([1, ...part(encodeValue("a")), 0, 0, 1, 0, ...part(encodeValue(7)), 0]),
  );
  shard.lead(true, true);
  expect(told).toEqual([[7, 0, "a"]]);
});

it("a key is not reported as missing after the engine has closed the group", () => {
  const { shard, close } = createShard(timesModule([]));
  shard.lead(true, true);
  const read = encodeValue(shardRead.answer("a", 1, 1, null));
  expect(shard.query(read)).toBe(undefined);
  close();
  expect(shard.query(read)).toMatchObject({ code: "NOT_YET" });
});

/** A committed record with the value 7 and the given expiry time. */
function recordOf(ends: number): Buffer {
  const head = Buffer.alloc(28);
  head.writeDoubleLE(3, 0);
  head.writeDoubleLE(ends, 16);
  return Buffer.concat([head, encodeValue(7)]);
}

it.each([
  ["in the cache", true],
  ["that only the engine has", false],
])("a key %s counts as expired only once the expiry is committed", (_which, isUsed) => {
  const record: Stored = { found: recordOf(GROUP_TIME + 5), now: GROUP_TIME };
  const seen: number[] = [];
  const { shard, entries, taken, run } = createShard(timesModule(seen), record);
  const read = encodeValue(shardRead.answer("a", 1, 1, null));
  shard.lead(true, true);
  if (isUsed) expect(shard.query(read)).toBe(7);
  record.now += 5;
  // Another leader, whose clock is behind, could still answer with the value.
  expect(shard.query(read)).toMatchObject({ code: "NOT_YET" });
  run(2, 1, [{ request: 0, argument: 1, key: "a", hash: 1 }]);
  expect([entries.length, seen.length]).toEqual([1, 0]);
  expect(shard.query(read)).toMatchObject({ code: "NOT_YET" });
  record.found = null;
  taken(1);
  expect([entries.length, seen.length]).toEqual([2, 1]);
});

it.each([true, false])(
  "an early transfer step is proposed only if the node becomes leader (leads: %s)",
  async (leads) => {
    const { shard, entries } = createShard(timesModule([]));
    shard.lead(false, true);
    const ended = shard.step({ type: "finish", transfer: 1 }).catch(({ code }) => code);
    shard.lead(leads, leads);
    await new Promise(setImmediate);
    expect(entries).toHaveLength(Number(leads));
    shard.close();
    expect(await ended).toBe("NO_LEADER");
  },
);
