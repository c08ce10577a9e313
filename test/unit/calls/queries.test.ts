/** Queries from a node without a replica, across splits and with stale routes. */
import { afterAll, beforeAll, expect, test, vi } from "vitest";
import { type Key, writeKey } from "../../../ts/base/codec/key.ts";
import { decodeValue, encodeValue } from "../../../ts/base/codec/value.ts";
import { Writer } from "../../../ts/base/codec/writer.ts";
import { RaftKVError } from "../../../ts/base/errors.ts";
import { CallMetrics } from "../../../ts/base/metrics/call-metrics.ts";
import { type CallSettings, DEFAULT_CALL } from "../../../ts/calls/call.ts";
import { type KeyspaceReplica, Queries } from "../../../ts/calls/read/queries.ts";
import { type NativeEngine, openEngine } from "../../../ts/replica/addon/engine.ts";
import { EncodedResult } from "../../../ts/replica/machine/machine.ts";
import type { KeyIndex } from "../../../ts/shard/protocol/entry.ts";
import {
  type ChunkReply,
  type ShardCommand,
  type ShardReply,
  shardCommand,
  shardRead,
} from "../../../ts/shard/protocol/requests.ts";
import { OPTIONS } from "../replica/addon/support.ts";
import { settled } from "./harness.ts";
import { advanceTime, Network, type Node, runToCompletion, SHORT } from "./network.ts";
import { QueriedShard } from "./queried-shard.ts";

const KEYSPACE = 3;
const [LOWER, UPPER] = [10, 11];
const END = 2 ** 27;
const UPPER_RANGE = { start: END / 2, end: END };
const KEYS: Key[] = [
  "a",
  7,
  0,
  12n,
  true,
  "é".repeat(80),
  ["list", 1, ["deep"]],
  Uint8Array.from([98]),
];

const module = {
  command: (_previous: unknown, _size: number, _key: unknown, arg: unknown) =>
    [null, 0, { kept: arg }, 1] as const,
  query(value: { kept: unknown }, _size: number, key: unknown, arg: unknown) {
    if (arg === "fail") throw new Error("no");
    if (arg === "nothing") return [undefined, 0] as const;
    return [{ value, key, arg }, 0] as const;
  },
};

let engine: NativeEngine;
beforeAll(async () => {
  engine = await openEngine(OPTIONS, () => undefined);
});
afterAll(() => engine.close());

function hashOf(key: Key) {
  const writer = new Writer();
  writeKey(writer, key);
  return engine.hashKey(KEYSPACE, writer.bytes.subarray(0, writer.length))!;
}

function route(groups: number[]) {
  const starts = groups.length === 1 ? [0] : [0, END / 2];
  engine.setRoutes(KEYSPACE, "kv", Uint32Array.from(starts), Uint32Array.from(groups));
}

/** Node 1 calls, 2 leads the lower shard and 3 the upper one; the routes know only the lower. */
function cluster() {
  route([LOWER]);
  const network = new Network([1, 2, 3]);
  network.members.set(LOWER, [3, 2]);
  network.members.set(UPPER, [2, 3]);
  const indexes = new Map<number, KeyIndex>([1, 2, 3].map((id) => [id, new Map()]));
  const attach = (node: Node, group: number) =>
    node.attach(
      group,
      (retained) =>
        new QueriedShard(
          {
            ...{ keyspace: "kv", group, module, retained },
            range: group === LOWER ? { start: 0, end: END } : null,
          },
          indexes.get(node.id)!,
        ),
    );
  const [one, two, three] = [1, 2, 3].map((id) => network.node(id)) as [Node, Node, Node];
  attach(two, LOWER);
  attach(three, UPPER);
  two.lead(LOWER);
  three.lead(UPPER);
  const set = (node: Node, group: number, key: Key, argument: unknown) =>
    node.apply(group, { key, argument, ...hashOf(key) });
  for (const key of KEYS) set(two, LOWER, key, "first");
  const absence = { error: undefined as RaftKVError | undefined };
  const queriesOf = (node: Node) => {
    const keyspace: KeyspaceReplica = {
      name: "kv",
      number: KEYSPACE,
      hosted: { index: indexes.get(node.id)!, followers: { index: new Map() } },
      absence: () => absence.error,
    };
    return new Queries(node.host, engine, node.reads, keyspace, new CallMetrics());
  };
  return { network, one, two, three, set, absence, queriesOf, attach };
}

function step(node: Node, group: number, argument: ShardCommand): ShardReply {
  const result = node.apply(group, { argument });
  expect(result).toBeInstanceOf(EncodedResult);
  return decodeValue((result as EncodedResult).bytes) as ShardReply;
}

/** Runs a split up to the handoff. Returns a function that opens the receiver. */
function handOff(two: Node, three: Node) {
  step(three, UPPER, shardCommand.expect(1, UPPER_RANGE, LOWER));
  step(two, LOWER, shardCommand.begin(1, UPPER_RANGE, UPPER));
  const read = encodeValue(shardRead.chunk(1, END / 2, 2 ** 20));
  const chunk = two.host.replica(LOWER)!.machine.query(read) as EncodedResult;
  const { entries } = decodeValue(chunk.bytes) as ChunkReply;
  step(three, UPPER, shardCommand.install(1, entries));
  const handed = step(two, LOWER, shardCommand.handOver(1));
  if (handed.type !== "handedOver") throw new Error(handed.type);
  return () => step(three, UPPER, shardCommand.open(1, handed.certificate));
}

test("any node can query any key before and after a split, even with stale routes", async () => {
  const { one, two, three, set, queriesOf } = cluster();
  const [here, there] = [queriesOf(one), queriesOf(two)];
  const upper = KEYS.filter((key) => hashOf(key).hash >= END / 2);
  expect(upper.length).toBeGreaterThan(0);
  expect(upper.length).toBeLessThan(KEYS.length);
  for (const key of KEYS) {
    const answer = await here.query(key, { n: [1] });
    expect(answer).toEqual({ value: { kept: "first" }, key, arg: { n: [1] } });
    expect(answer).toEqual(await there.query(key, { n: [1] }));
  }
  handOff(two, three)();
  for (const key of KEYS) {
    const isUpper = upper.includes(key);
    set(isUpper ? three : two, isUpper ? UPPER : LOWER, key, "second");
    const value = { kept: "second" };
    expect(await here.query(key, 1)).toEqual({ value, key, arg: 1 });
    expect(await there.query(key, 1)).toEqual({ value, key, arg: 1 });
  }
  route([LOWER, UPPER]);
  expect(await Promise.all(KEYS.map((key) => here.query(key, "nothing")))).toEqual(
    KEYS.map(() => undefined),
  );
});

test("a query waits for a handoff until its retries are exhausted", async () => {
  const { one, two, three, queriesOf } = cluster();
  const here = queriesOf(one);
  const key = KEYS.find((it) => hashOf(it).hash >= END / 2)!;
  const open = handOff(two, three);
  const call: CallSettings = { ...DEFAULT_CALL, retry: 0, shardLockRetryInterval: 100 };
  one.stopTime();
  const failing = here.query(key, 1, { ...call, shardLockRetry: 6 });
  const hasty = settled(failing);
  const patient = settled(here.query(key, 1, { ...call, shardLockRetry: 20 }));
  await advanceTime(1_000);
  expect(hasty).toEqual([]);
  await advanceTime(1_000);
  expect(hasty).toHaveLength(1);
  await expect(failing).rejects.toMatchObject({
    ...{ code: "SHARD_TRANSITION_TIMEOUT", keyspace: "kv", outcome: "not applied" },
  });
  open();
  await advanceTime(200);
  expect(patient).toEqual([{ value: { kept: "first" }, key, arg: 1 }]);
});

test("a query during a handoff fails in time even if the receiver's leadership flaps", async () => {
  const { one, two, three, queriesOf } = cluster();
  handOff(two, three);
  one.stopTime();
  const key = KEYS.find((it) => hashOf(it).hash >= END / 2)!;
  const ends = settled(queriesOf(one).query(key, 1, { ...DEFAULT_CALL, retry: 0 }));
  for (let left = 10; left > 0; left--) {
    await advanceTime(100);
    three.follow(UPPER, 0);
    await advanceTime(100);
    three.lead(UPPER);
  }
  expect(ends).toMatchObject([{ code: "NO_LEADER" }]);
});

test("only a few of the queries blocked by a handoff poll the receiver", async () => {
  const { one, two, three, queriesOf } = cluster();
  const here = queriesOf(one);
  const key = KEYS.find((it) => hashOf(it).hash >= END / 2)!;
  const open = handOff(two, three);
  const attempts = vi.spyOn(one.reads, "attempt");
  one.stopTime();
  const asking = Array.from({ length: 500 }, () => here.query(key, 1));
  while (three.called < 20) await advanceTime(1);
  // Each has asked the sender and the receiver once.
  expect(attempts.mock.calls.length).toBeLessThan(2 * 500 + 200);
  open();
  expect(await runToCompletion(Promise.all(asking))).toEqual(
    Array(500).fill({ value: { kept: "first" }, key, arg: 1 }),
  );
});

test("a query fails with NO_LEADER if its shard has no known members", async () => {
  const { network, one, queriesOf } = cluster();
  const here = queriesOf(one);
  network.members.delete(LOWER);
  const failure = { code: "NO_LEADER", keyspace: "kv", outcome: "not applied" };
  await expect(here.query("a", 1, SHORT)).rejects.toMatchObject(failure);
  const asking = here.query("a", 1);
  setTimeout(() => network.members.set(LOWER, [3, 2]), 10);
  expect(await asking).toEqual({ value: { kept: "first" }, key: "a", arg: 1 });
});

test("a query fails with the same error locally and remotely", async () => {
  const { one, two, queriesOf } = cluster();
  const errors: unknown[] = [];
  for (const node of [one, two]) {
    const queries = queriesOf(node);
    const errorOf = (asked: Promise<unknown>) =>
      asked.catch((error: RaftKVError) => ({ code: error.code, message: error.message }));
    errors.push([
      await errorOf(queries.query("a", "fail")),
      await errorOf(queries.query("a", () => 1)),
      await errorOf(queries.query("missing", () => 1)),
      await errorOf(queries.query({}, 1)),
      await errorOf(queries.query("missing", 1)),
    ]);
  }
  expect(errors[0]).toEqual(errors[1]);
  expect(errors[0]).toMatchObject([
    { code: "QUERY_FAILED" },
    { code: "DATA_CLONE" },
    { code: "DATA_CLONE" },
    { code: "INVALID_KEY" },
    undefined,
  ]);
});

test("a query copies its argument at call time and returns a copy of its result", async () => {
  const { one, queriesOf } = cluster();
  const argument = { n: 1 };
  const asking = queriesOf(one).query("a", argument);
  argument.n = 2;
  const first = (await asking) as { value: { kept: string }; arg: unknown };
  expect(first.arg).toEqual({ n: 1 });
  first.value.kept = "changed";
  expect(await queriesOf(one).query("a", 1)).toMatchObject({ value: { kept: "first" } });
});

test("an unbound module fails a query only if no other node can answer", async () => {
  const { network, one, absence, queriesOf } = cluster();
  const queries = queriesOf(one);
  absence.error = new RaftKVError("MODULE_NOT_BOUND", "not bound");
  expect(await queries.query("a", 1)).toMatchObject({ arg: 1 });
  network.members.set(LOWER, [1]);
  await expect(queries.query("a", 1)).rejects.toMatchObject({ code: "MODULE_NOT_BOUND" });
  absence.error = new RaftKVError("NO_SUCH_KEYSPACE", "gone");
  network.members.set(LOWER, [2]);
  await expect(queries.query("a", 1)).rejects.toMatchObject({ code: "NO_SUCH_KEYSPACE" });
});

test("a stale query uses the local follower, and a linearizable query uses the leader", async () => {
  const { network, one, two, three, set, attach, queriesOf } = cluster();
  const stale: CallSettings = { ...DEFAULT_CALL, consistency: "stale" };
  attach(one, LOWER);
  const [key, lower] = [true, false].map((isUpper) =>
    KEYS.find((it) => hashOf(it).hash >= END / 2 === isUpper),
  ) as [Key, Key];
  set(one, LOWER, lower, "behind");
  one.follow(LOWER, 2);
  network.members.set(LOWER, [1, 2]);
  const queries = queriesOf(one);
  expect(await queries.query(lower, 1, stale)).toMatchObject({ value: { kept: "behind" } });
  expect(await queries.query(lower, 1)).toMatchObject({ value: { kept: "first" } });
  handOff(two, three)();
  expect(await queries.query(key, 1)).toMatchObject({ value: { kept: "first" } });
  // This replica believes that it still owns the key, and has no value for it.
  expect(await queries.query(key, 1, stale)).toBeUndefined();
});

test("a query waits for a leader, and its timeout error names the keyspace", async () => {
  const { one, two, three, queriesOf } = cluster();
  two.follow(LOWER, 0);
  const target = { code: "NO_LEADER", keyspace: "kv", outcome: "not applied" };
  one.stopTime();
  await expect(runToCompletion(queriesOf(one).query("a", 1, SHORT))).rejects.toMatchObject(target);
  await expect(runToCompletion(queriesOf(two).query("a", 1, SHORT))).rejects.toMatchObject(target);
  two.state = "silent";
  three.state = "silent";
  await expect(runToCompletion(queriesOf(one).query("a", 1, SHORT))).rejects.toMatchObject({
    code: "TIMEOUT",
  });
  two.state = "up";
  const asking = [queriesOf(one).query("a", 1), queriesOf(two).query("a", 1)];
  setTimeout(() => two.lead(LOWER), 20);
  expect(await runToCompletion(Promise.all(asking))).toMatchObject([{ arg: 1 }, { arg: 1 }]);
  const signal = AbortSignal.timeout(10);
  two.follow(LOWER, 0);
  for (const node of [one, two]) {
    const asked = queriesOf(node).query("a", 1, { ...DEFAULT_CALL, signal });
    await expect(asked).rejects.toMatchObject({ code: "ABORTED" });
  }
});

/** Creates a cluster in which node 1 has cached the leader. */
async function withKnownLeader() {
  const made = cluster();
  const queries = made.queriesOf(made.one);
  await queries.query("a", 1);
  return { queries, ran: vi.spyOn(made.two.host.replica(LOWER)!.machine, "query"), ...made };
}

test("a known leader runs a query once, whether it answers, refuses or is slow", async () => {
  const { one, two, queries, ran } = await withKnownLeader();
  const attempts = vi.spyOn(one.reads, "attempt");
  expect(await queries.query("a", 1, { ...DEFAULT_CALL, timeout: 60_000 })).toMatchObject({
    arg: 1,
  });
  expect(attempts).not.toHaveBeenCalled();
  await expect(queries.query("a", "fail")).rejects.toMatchObject({ code: "QUERY_FAILED" });
  two.slowUntil = vi.waitUntil(() => attempts.mock.calls.length > 3, 30_000);
  expect(await queries.query("a", 2, { ...SHORT, retry: 1_000 })).toMatchObject({ arg: 2 });
  expect([ran.mock.calls.length, one.reads.inFlight]).toEqual([3, 0]);
});

test.each([
  ["silent", "TIMEOUT"],
  ["down", "NO_LEADER"],
] as const)(
  "if the known leader is %s, a query fails with %s by its deadline",
  async (state, code) => {
    const { one, two, queries } = await withKnownLeader();
    one.stopTime();
    two.state = state;
    const failed = vi.fn();
    queries.query("a", 1, { ...DEFAULT_CALL, retry: 0 }).catch(failed);
    await vi.advanceTimersByTimeAsync(DEFAULT_CALL.timeout + 10);
    expect(failed.mock.calls).toMatchObject([[{ code }]]);
  },
);

test("a node that becomes leader answers its own overdue query and ignores the pending RPC", async () => {
  const { one, two, queries, attach, set } = await withKnownLeader();
  const called = vi.spyOn(one.calls, "call");
  two.state = "silent";
  one.stopTime();
  const asking = queries.query("a", 1, SHORT);
  attach(one, LOWER);
  one.lead(LOWER);
  set(one, LOWER, "a", "second");
  await advanceTime(200);
  expect(await asking).toMatchObject({ value: { kept: "second" } });
  await expect(called.mock.results[0]?.value).rejects.toMatchObject({ code: "TIMEOUT" });
});

test("an undecodable answer fails its query, whether or not the leader was known", async () => {
  const { one, two, queriesOf } = cluster();
  const queries = queriesOf(one);
  const { machine } = two.host.replica(LOWER)!;
  vi.spyOn(machine, "query").mockReturnValue(new EncodedResult(new Uint8Array(0)));
  for (const key of ["a", 7]) {
    await expect(queries.query(key, 0)).rejects.toMatchObject({ code: "DATA_CORRUPTED" });
  }
});
