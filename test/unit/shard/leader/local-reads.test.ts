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
import type { ListRead } from "../../../../ts/shard/protocol/requests.ts";
import { DecodeLimiter } from "../../../../ts/shard/read-cache/key-lookup.ts";
import { KeyspaceFollowers } from "../../../../ts/shard/read-cache/local-reads.ts";
import { sleep } from "../../../integration/node/support/waiting.ts";

const NOW = 1_700_000_000_000;
const HOUR_MS = 3_600_000;
const RECORD_HEAD_BYTES = 28;
/** The engine's number for the reason "closed". */
const CLOSED = 5;
const KEY = { key: "a", identity: "a", hash: 7, fingerprint: 1, encoded: encodeKey("a") };
const PAGE: ListRead = {
  ...{ type: "list", start: 0, end: 2 ** 27, lower: "", upper: "\xff", reverse: false },
  ...{ limit: 10, query: "get", bytes: 1_000, needsFirst: false },
};

function encodeKey(key: string): Uint8Array {
  const writer = new Writer();
  writeKey(writer, key);
  return writer.copy();
}

function wordOf(number: number): Uint8Array {
  return new Uint8Array(Uint32Array.of(number).buffer);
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
    transactions: null as Buffer | null,
    transactionLists: 0,
    isChunked: false,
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
    describeTransactions: () => {
      state.transactionLists++;
      return state.transactions;
    },
    listShard: () => {
      const record = engine.tryFindRecord();
      if (record === false) return new Promise(() => undefined);
      const items = [KEY.encoded, KEY.encoded, state.isChunked ? Buffer.alloc(0) : record];
      const entry = items.flatMap((item) => [wordOf(item.length), item]);
      return Buffer.concat([...[2 ** 27, 0, KEY.hash, KEY.fingerprint].map(wordOf), ...entry]);
    },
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
  const query = (value: unknown) => [value, 1];
  const module = { command: expect.unreachable, query, valueQuery: "get" } as never;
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
  const list = (fields: Partial<ListRead> = {}) =>
    localReads.page({ ...PAGE, ...fields })?.value(0) ?? "forwarded";
  window(1);
  return { shard, state, list, read, window, counts: followers.counts };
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
  const { shard, read, list } = createHolder();
  shard.isListed = false;
  expect([read(), list()]).toEqual(["forwarded", "forwarded"]);
});

it.each([0, READ_LEASE_SLOTS - 1])("reads no page until a write to slot %d is applied", (slot) => {
  const { state, list } = createHolder();
  expect(list()).toBe("first");
  state.memory.cells[READ_LEASE_CELL.marks + slot] = 101;
  expect([list(), state.loads]).toEqual(["forwarded", 2]);
  state.memory.cells[READ_LEASE_CELL.applied] = 101;
  expect(list()).toBe("first");
});

it("reads no page beside a transaction, and lists the transactions once per tick", () => {
  const { state, list } = createHolder();
  state.transactions = Buffer.alloc(1);
  expect([list(), list(), state.transactionLists]).toEqual(["forwarded", "forwarded", 1]);
  state.transactions = null;
  state.tick++;
  expect(list()).toBe("first");
});

it("leaves a page to the leader if it needs a query, a chunked value or the shard's time", () => {
  const { state, list } = createHolder();
  expect([list({ query: "ttl" }), list({ bytes: 10 })]).toEqual(["forwarded", "forwarded"]);
  state.ends = NOW + 250;
  expect(list()).toBe("forwarded");
  state.ends++;
  expect(list()).toBe("first");
  state.isChunked = true;
  expect(list()).toBe("forwarded");
});

it("discards a page if the lease ends during the load", () => {
  const { state, list } = createHolder();
  state.duringLoad = () => void state.memory.words.fill(0);
  expect(list()).toBe("forwarded");
});

it("starts one read of a page from disk at a time", () => {
  const { state, list } = createHolder();
  state.duringLoad = () => false;
  expect([list(), list(), state.loads]).toEqual(["forwarded", "forwarded", 2]);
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
