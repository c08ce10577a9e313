/** A shard keeps an idempotency key for ten minutes, and refuses new ones rather than forget it. */
import { expect, it, onTestFinished, vi } from "vitest";
import type { NodeOptions, RaftKVError, RaftKVNode, ValuePerKey } from "../../../../ts/index.ts";
import { ID_TICK_MS } from "../../../../ts/shard/leader/write/shard-ids.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { coreOf } from "../support/internals.ts";
import { metricOf } from "../support/metrics.ts";
import { openNode, scratchDirectory } from "../support/nodes.ts";
import { eventually, waitForShards } from "../support/waiting.ts";

const POLICY = { maxShards: 4, minShards: 1 };
const KEYS = 50;
const LARGE = 8_000;
const SMALL_MEMORY: NodeOptions = { memory: "16 MiB" };

/** Counts its commands. The result is the count, padded to the argument's length. */
const counter: ValuePerKey<number, string, number, string, null, number> = {
  command: (count = 0, _size, _key, length) => [`${count + 1}`.padEnd(length), 1, count + 1, 1],
  query: (count) => [count, 1],
};

function countersOf({ kv }: Pick<RaftKVNode, "kv">) {
  return kv.openKeyspace("counters", counter, null, POLICY);
}

type Counters = Awaited<ReturnType<typeof countersOf>>;

async function send(counters: Counters, id: number, length: number): Promise<number> {
  const options = { id: `${id}`, timeout: 60_000 };
  return Number(await counters.command(`key-${id % KEYS}`, length, options));
}

/** Sends the ids from `from` up to `to` at once. Resolves to their results or errors. */
function sendAll(counters: Counters, from: number, to: number, length = LARGE) {
  const one = (id: number) => send(counters, id, length).catch((error: RaftKVError) => error);
  return Promise.all(Array.from({ length: to - from }, (_, at) => one(from + at)));
}

/** The results of the ids below `count`, if each was applied once and in order. */
function firstResults(count: number): number[] {
  return Array.from({ length: count }, (_, id) => Math.floor(id / KEYS) + 1);
}

async function gauge({ fleet }: RaftKVNode, name: string): Promise<number> {
  return metricOf(await fleet.metrics(), name);
}

/** Sends large results until the shard refuses one. Returns the number of ids that it took. */
async function fill(counters: Counters): Promise<number> {
  for (let from = 0; from < 5_000; from += KEYS) {
    const results = await sendAll(counters, from, from + KEYS);
    if (results.some((result) => typeof result !== "number")) return from;
  }
  throw new Error("the shard took 40 MB of results");
}

it("a full node refuses new ids and answers repeats, also after a restart", async () => {
  const options = { ...SMALL_MEMORY, dataDir: scratchDirectory() };
  const first = await openNode(options);
  const taken = await fill(await countersOf(first));
  expect(taken * LARGE).toBeGreaterThan(15 * 2 ** 20);
  expect(taken * LARGE).toBeLessThan(18 * 2 ** 20);
  expect(await gauge(first, "idempotency_capacity_used_max")).toBeGreaterThan(0.99);
  expect((await first.fleet.admin.status()).problems).toEqual([
    expect.stringMatching(/budget for idempotency keys is full, and keyspace counters has/),
  ]);
  await first.close();

  const counters = await countersOf(await openNode(options));
  const count = await counters.query("key-0", null);
  await expect(send(counters, 1e6, 1)).rejects.toMatchObject({
    code: "OVERLOADED",
    budget: "idempotency_keys",
    outcome: "not applied",
    message: expect.stringMatching(/16 MiB. Retry later with the same id/),
  });
  expect(await sendAll(counters, 0, taken)).toEqual(firstResults(taken));
  expect(Number(await counters.command("key-0", 1))).toBe((count as number) + 1);
});

it("shards share one budget, and a busy keyspace leaves a quiet one room", async () => {
  const node = await openNode(SMALL_MEMORY);
  const quiet = await countersOf(node);
  const busy = await node.kv.openKeyspace("busy", counter, null, { minShards: 8, maxShards: 8 });
  await waitForShards(node, "busy", 8);
  const taken = await fill(busy);
  expect(taken * LARGE).toBeGreaterThan(10 * 2 ** 20);
  expect(taken * LARGE).toBeLessThan(18 * 2 ** 20);
  expect(await sendAll(quiet, 0, 100)).toEqual(firstResults(100));
  expect((await fill(quiet)) * LARGE).toBeLessThan(3 * 2 ** 20);
});

it("a leader refuses the ids for which a follower has no room", async () => {
  await using cluster = await createTestCluster({ nodes: 3, start: countersOf });
  const leader = await cluster.leaderOf("counters_0");
  const follower = cluster.nodes.find((node) => node !== leader) as TestNode;
  Object.assign(coreOf(follower).idBudget, { bytesMax: 2 ** 20 });
  const counters = await countersOf(leader);
  let id = 0;
  await vi.waitFor(async () => {
    id += KEYS;
    const results = await sendAll(counters, id - KEYS, id);
    expect(String(results[0])).toContain(
      `the ids on ${follower.name} have used its budget of 1 MiB`,
    );
  }, 20_000);
  expect(await send(counters, 0, LARGE)).toBe(1);
  await cluster.kill(follower);
  await vi.waitFor(() => send(counters, id, 1), 20_000);
});

it("the ids of transactions count, and their repeats are answered when it is full", async () => {
  const node = await openNode({ ...SMALL_MEMORY, dataDir: ":memory:" });
  const counters = await countersOf(node);
  const atomic = (id: number) =>
    node.kv
      .atomic()
      .command(counters, `key-${id % KEYS}`, 400_000)
      .commit({ id: `${id}` });
  const interactive = (id: string) => node.kv.transaction(() => id.length, { id });
  await interactive("first");
  let taken = 0;
  while (taken < 100 && (await atomic(taken).catch(() => null)) !== null) taken++;
  expect(taken).toBeGreaterThan(35);
  expect(taken).toBeLessThan(45);
  const full = { code: "OVERLOADED", budget: "idempotency_keys", outcome: "not applied" };
  await expect(interactive("second")).rejects.toMatchObject(full);
  // At once, so that new ids and repeats share a batch.
  const outcomes = await Promise.allSettled([0, 1_000, 1, 1_050, 0].map(atomic));
  const repeated = { value: ["1".padEnd(400_000)] };
  const refused = { reason: full };
  expect(outcomes).toMatchObject([repeated, refused, repeated, refused, repeated]);
  expect(await interactive("first")).toBe(5);
  expect(await counters.query("key-0", null)).toBe(1);
});

it("a split and a merge of a full shard lose no id, and count none twice", async () => {
  const node = await openNode(SMALL_MEMORY);
  const counters = await countersOf(node);
  const taken = await fill(counters);
  await node.fleet.admin.split("counters_0");
  await eventually("the idle sender to free the ids that it gave away", async () => {
    return (await gauge(node, "idempotency_key_bytes")) < 18 * 2 ** 20;
  });
  await node.fleet.admin.merge((await counters.shards())[1]?.name as string);
  expect(await sendAll(counters, 0, taken)).toEqual(firstResults(taken));
});

it("all but the latest ids expire after ten minutes, which frees their memory and room", async () => {
  vi.useFakeTimers({
    toFake: ["setTimeout", "clearTimeout", "performance"],
    shouldAdvanceTime: true,
    advanceTimeDelta: 1,
  });
  onTestFinished(() => void vi.useRealTimers());
  const node = await openNode(SMALL_MEMORY);
  const counters = await countersOf(node);
  const taken = await fill(counters);
  const filledAt = performance.now();
  const waitUntil = async (minutes: number) => {
    while (performance.now() - filledAt < minutes * 60_000) {
      vi.advanceTimersByTime(ID_TICK_MS);
      await counters.command("other", 1);
    }
  };
  await waitUntil(9.8);
  expect(await send(counters, 0, LARGE)).toBe(1);
  await expect(send(counters, 1e6, 1)).rejects.toMatchObject({ code: "OVERLOADED" });
  await waitUntil(11);
  expect(await gauge(node, "idempotency_key_bytes")).toBeLessThan(5 * 2 ** 20);
  expect(await send(counters, taken - 400, LARGE)).toBe((taken - 400) / KEYS + 1);
  expect(await send(counters, 1e6, 1)).toBeGreaterThan(taken / KEYS);
});

it("ids outlast a jump of the clock and a failover", async () => {
  await using cluster = await createTestCluster({ start: countersOf });
  const nodeAt = (at: number) => cluster.nodes[at] as TestNode;
  // More than the 4 MiB that 0.4.0 kept.
  const count = 700;
  expect(await sendAll(await countersOf(nodeAt(0)), 0, count)).toEqual(firstResults(count));
  await cluster.advanceTime(24 * 3_600_000);
  await send(await countersOf(nodeAt(0)), count, 1);
  const leader = await nodeAt(0).fleet.whereisLeader("counters_0");
  const survivor = cluster.nodes.find(({ name }) => name !== leader) as TestNode;
  await cluster.kill(cluster.nodes.find(({ name }) => name === leader) as TestNode);
  const counters = await countersOf(survivor);
  await send(counters, count + 1, 1);
  expect(await sendAll(counters, 0, count)).toEqual(firstResults(count));
});
