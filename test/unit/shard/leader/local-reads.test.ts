/** A shard's side of read leases, over an engine whose timing the test controls. */
import { expect, it } from "vitest";
import { encodeValue, Writer, writeKey } from "../../../../ts/base/codec/index.ts";
import {
  READ_LEASE_CELL,
  READ_LEASE_SLOTS,
  ReadLease,
} from "../../../../ts/replica/addon/read-lease.ts";
import { CacheEvictor } from "../../../../ts/shard/cache/key-cache.ts";
import { NativeShard } from "../../../../ts/shard/leader/native-shard.ts";
import type { ShardContext } from "../../../../ts/shard/leader/shard-context.ts";
import { UNINITIALIZED_INFO } from "../../../../ts/shard/leader/shard-status.ts";
import { DecodeLimiter } from "../../../../ts/shard/read-cache/key-lookup.ts";
import { KeyspaceFollowers } from "../../../../ts/shard/read-cache/local-reads.ts";
import { sleep } from "../../../integration/node/support/waiting.ts";

const NOW = 1_700_000_000_000;
const HOUR_MS = 3_600_000;
const RECORD_HEAD_BYTES = 28;
/** The engine's number for the reason "closed". */
const CLOSED = 5;
const KEY = { key: "a", identity: "a", hash: 7, fingerprint: 1, encoded: encodeKey("a") };

function encodeKey(key: string): Uint8Array {
  const writer = new Writer();
  writeKey(writer, key);
  return writer.copy();
}

/** The shared memory of a running lease on all hashes. */
function leaseMemory(applied: number) {
  const cells = new Float64Array(READ_LEASE_CELL.marks + READ_LEASE_SLOTS);
  const words = new Int32Array(cells.buffer, 0, 2);
  words[0] = 2 ** 30;
  cells[READ_LEASE_CELL.applied] = applied;
  cells[READ_LEASE_CELL.horizon] = NOW + 250;
  cells[READ_LEASE_CELL.end] = 2 ** 27;
  return { cells, words };
}

function createShard() {
  const info = { ...UNINITIALIZED_INFO, end: 2 ** 27, status: "serving" };
  const state = {
    tick: 0,
    groupTime: NOW,
    timeOfDay: NOW,
    memory: leaseMemory(100),
    value: "first",
    ends: 0,
    duringLoad: (): false | undefined => undefined,
    loads: 0,
    proposals: 0,
    rates: [] as number[],
  };
  const engine = {
    shardInfo: () => info,
    shardSummary: () => info,
    groupTime: () => state.groupTime,
    timeOfDay: () => state.timeOfDay,
    resumeTimeFrom: () => undefined,
    collectDue: async () => Buffer.alloc(16),
    describeTransactions: () => null,
    mayBeLocked: () => false,
    mayPropose: () => true,
    shouldProposeEarly: () => false,
    propose: () => state.proposals++,
    leaseClock: () => state.tick,
    allowReadLeases: () => undefined,
    requestReadLease: (_group: number, rate: number) => state.rates.push(rate),
    readLease: () => new ReadLease(state.memory.cells.buffer, () => state.tick),
    tryFindRecord: () => {
      state.loads++;
      const head = Buffer.alloc(RECORD_HEAD_BYTES);
      head.writeDoubleLE(state.ends, 16);
      return state.duringLoad() ?? Buffer.concat([head, encodeValue(state.value)]);
    },
  };
  const place = {
    engine,
    callers: { evicted: () => undefined, acknowledged: () => 0 },
    heap: new CacheEvictor(2 ** 30),
    decodeLimiter: new DecodeLimiter(),
    erasure: { withinMs: 24 * HOUR_MS, canRetireIds: () => false },
    hasOthers: () => true,
    isListening: true,
    failed: (error: unknown) => expect.unreachable(String(error)),
  } as unknown as ShardContext;
  const followers = new KeyspaceFollowers();
  const module = { command: expect.unreachable, query: (value: unknown) => [value, 1] } as never;
  const options = { keyspace: "kv", group: 1, module, index: new Map(), followers, place };
  const shard = new NativeShard(options);
  const { localReads } = shard;
  localReads.version = "1";
  shard.allowReadLeases(true);
  /** Reads the key in the way that `Queries` does. */
  const read = () => {
    const known = followers.index.get(KEY.identity);
    const key = known !== undefined && localReads.isCurrent(known) ? known : localReads.lookUp(KEY);
    const answer = key && localReads.answer(key, null);
    return typeof answer === "string" ? answer : "forwarded";
  };
  /** Makes `count` reads in one demand window of 256 ms. */
  const window = (count: number) => {
    for (let left = count; left > 1; left--) read();
    state.tick += 8;
    read();
  };
  window(1);
  return { shard, state, read, window, counts: followers.counts };
}

function createHolder() {
  const holder = createShard();
  holder.window(100);
  expect(holder.read()).toBe("first");
  return holder;
}

it("asks for a lease from 50 reads per second on, counting forwarded and local ones", () => {
  const { state, window, counts } = createShard();
  window(12);
  expect(state.rates).toEqual([]);
  window(13);
  window(256);
  window(12);
  expect(state.rates).toEqual([51, 1_000]);
  expect(counts).toMatchObject({ noLease: 26, local: 268 });
});

it("loads a value once, and again only after a write to its slot is applied", () => {
  const { state, read, counts } = createHolder();
  expect([read(), state.loads]).toEqual(["first", 1]);
  state.memory.cells[READ_LEASE_CELL.marks + KEY.hash] = 101;
  expect([read(), state.loads, counts.written]).toEqual(["forwarded", 1, 1]);
  state.value = "second";
  state.memory.cells[READ_LEASE_CELL.applied] = 101;
  expect([read(), read(), state.loads]).toEqual(["second", "second", 2]);
});

it.each([
  { event: "a handoff is applied", outcome: "written", during: () => undefined },
  { event: "the engine would block", outcome: "loading", during: () => false as const },
  { event: "the record is unreadable", outcome: "loading", during: () => expect.unreachable() },
] as const)("forwards if $event during the load", ({ outcome, during }) => {
  const { state, read, window, counts } = createShard();
  window(100);
  state.duringLoad = () => {
    state.memory.cells[READ_LEASE_CELL.floor] = 101;
    state.memory.cells[READ_LEASE_CELL.applied] = 101;
    return during();
  };
  expect([read(), counts[outcome]]).toEqual(["forwarded", 1]);
});

it("discards cached values when the replica is reopened with lower stamps", () => {
  const { state, read, window } = createHolder();
  state.memory.words.set([0, CLOSED]);
  state.memory = leaseMemory(5);
  state.value = "second";
  expect(read()).toBe("forwarded");
  window(100);
  expect(read()).toBe("second");
});

it("answers nothing for a keyspace that was removed", () => {
  const { shard, read } = createHolder();
  shard.isListed = false;
  expect(read()).toBe("forwarded");
});

it("judges expiry by the lease's horizon, whatever the follower's clock says", () => {
  const { state, read, window } = createShard();
  state.ends = NOW + 1_000;
  window(100);
  state.timeOfDay = NOW + HOUR_MS;
  expect(read()).toBe("first");
  state.timeOfDay = NOW - HOUR_MS;
  state.memory.cells[READ_LEASE_CELL.horizon] = state.ends;
  expect(read()).toBe("forwarded");
});

it("a leader's queries see no time beyond the horizon, even after leases are turned off", () => {
  const { shard, state } = createShard();
  shard.lead(true, true);
  shard.allowReadLeases(false);
  state.timeOfDay = NOW + HOUR_MS;
  expect(shard.now).toBe(NOW);
  shard.end();
});

it("a leader opens a received range only once its time has reached the sender's", async () => {
  const { shard, state } = createShard();
  shard.lead(true, true);
  const certificate = { encoded: new Uint8Array(0), time: NOW + HOUR_MS };
  const opened = shard.step({ type: "open", transfer: 1, certificate }).catch(() => undefined);
  await sleep(50);
  expect(state.proposals).toBe(0);
  state.groupTime = certificate.time;
  await expect.poll(() => state.proposals).toBe(1);
  shard.end();
  await opened;
});
