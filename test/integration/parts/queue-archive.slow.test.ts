/** Queues that are much larger than their head. */
import { expect, it } from "vitest";
import {
  type JobInfo,
  type JobOptions,
  openQueue,
  type Queue,
  UnrecoverableError,
} from "../../../ts/parts/index.ts";
import { createTestCluster } from "../../../ts/tools/testing/index.ts";
import { openNode, QUICK } from "../node/support/nodes.ts";
import { collect, eventually } from "../node/support/waiting.ts";
import { EMPTY_COUNTS, listAll, settle, waitUntilDrained } from "./idle-queue.ts";

const HOUR = 3_600_000;
const TEXT = "x".repeat(20_000);

const range = (count: number) => Array.from({ length: count }, (_, at) => at);

async function addAll<Data>(queue: Queue<Data>, jobs: readonly (JobOptions & { data: Data })[]) {
  const added = [];
  for (let at = 0; at < jobs.length; at += 100) {
    added.push(...(await queue.addMany(jobs.slice(at, at + 100))));
  }
  return added;
}

it("orders, finds, lists and removes jobs of every kind like a sorted list", async () => {
  const { kv } = await openNode(QUICK);
  const policy = { maxShards: 3, maxKeysPerShard: 100 };
  const queue = await openQueue<[number, string]>("jobs", { kv, policy, lease: 60_000 });
  let seed = 7;
  const random = (below: number) => {
    seed = (seed * 48_271) % 2_147_483_647;
    return seed % below;
  };
  const jobs = range(2_000).map((at) => ({
    data: [at, TEXT.slice(0, random(12_000))] as [number, string],
    priority: random(6) === 0 ? random(5) - 2 : 0,
    delay: random(8) === 0 ? (1 + random(9)) * HOUR : 0,
    ...(random(5) === 0 && { id: `job ${at}` }),
  }));
  const ids = (await addAll(queue, jobs)).map(({ id }) => id);
  await settle(queue);
  expect((await collect(kv.keys("jobs"))).length).toBeGreaterThan(300);

  const removed = new Set(range(60).map(() => random(jobs.length)));
  for (const at of removed) {
    const state = jobs[at]!.delay > 0 ? "delayed" : "waiting";
    const { data, priority } = jobs[at]!;
    expect(await queue.get(ids[at]!)).toMatchObject({ id: ids[at], state, data, priority });
    expect([await queue.retry(ids[at]!), await queue.remove(ids[at]!)]).toEqual([false, true]);
    expect([await queue.get(ids[at]!), await queue.remove(ids[at]!)]).toEqual([undefined, false]);
  }
  // A job with a custom id is not known by its number.
  const named = jobs.findLastIndex(
    (job, at) => job.id && !job.priority && !job.delay && !removed.has(at),
  );
  expect(await queue.get(`${named + 1}`)).toBeUndefined();

  const left = range(jobs.length).filter((at) => !removed.has(at));
  const delayed = left.filter((at) => jobs[at]!.delay > 0);
  const waiting = left.filter((at) => jobs[at]!.delay === 0);
  waiting.sort((a, b) => jobs[b]!.priority - jobs[a]!.priority || a - b);
  delayed.sort((a, b) => jobs[a]!.delay - jobs[b]!.delay || a - b);
  const numbers = (listed: readonly JobInfo<[number, string]>[]) =>
    listed.map(({ data }) => data[0]);
  expect(numbers(await listAll(queue, "waiting", 97))).toEqual(waiting);
  expect(numbers(await listAll(queue, "delayed", 31))).toEqual(delayed);
  const counts = { ...EMPTY_COUNTS, waiting: waiting.length, delayed: delayed.length };
  expect(await queue.counts()).toEqual(counts);

  const done: number[] = [];
  await using _ = queue.work(({ data }) => done.push(data[0]));
  await eventually("all waiting jobs", () => done.length >= waiting.length);
  expect(done).toEqual(waiting);
});

it("runs archived jobs when they are due, by priority", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const { kv } = cluster.nodes[0]!;
  const queue = await openQueue<[number, string]>("jobs", { kv, lease: 60_000 });
  const data = (at: number): [number, string] => [at, TEXT];
  await addAll(
    queue,
    range(600).map((at) => ({ data: data(at), delay: (at < 20 ? 1 : 3) * HOUR })),
  );
  await queue.add(data(-1), { delay: 2 * HOUR, priority: 1 });
  await settle(queue);
  cluster.advanceTime(2 * HOUR);
  const status = await queue.status();
  expect(status).toMatchObject({ waiting: 21, delayed: 580 });
  expect(Math.round(status.oldestWaitingAge! / HOUR)).toBe(1);

  const done: number[] = [];
  await using _ = queue.work(({ data: [at] }) => done.push(at));
  await expect.poll(() => queue.counts()).toEqual({ ...EMPTY_COUNTS, delayed: 580 });
  expect(done).toEqual([-1, ...range(20)]);
  cluster.advanceTime(HOUR);
  await waitUntilDrained(queue);
  expect(done).toEqual([-1, ...range(600)]);
  expect(await collect(kv.keys("jobs"))).toEqual(["queue"]);
});

it("keeps working beside more dead jobs than the head holds, and retries or removes them", async () => {
  const { kv } = await openNode();
  const queue = await openQueue<[number, string]>("jobs", { kv, lease: 60_000 });
  let isBroken = true;
  const done = new Set<number>();
  await using _ = queue.work(({ data: [at] }) => {
    if (at % 3 === 0 || (isBroken && at % 3 === 1)) throw new UnrecoverableError(`no ${at}`);
    done.add(at);
  });
  await addAll(
    queue,
    range(450).map((at) => ({ data: [at, TEXT] as [number, string] })),
  );
  await waitUntilDrained(queue);
  expect([done.size, (await queue.counts()).dead]).toEqual([150, 300]);
  const dead = await listAll(queue, "dead", 130);
  expect(dead.map(({ data }) => data[0])).toEqual(range(450).filter((at) => at % 3 < 2));
  expect(dead[0]).toMatchObject({ id: "1", error: "UnrecoverableError: no 0", attempts: 1 });
  expect((await queue.dead(2)).map(({ id }) => id)).toEqual(["1", "2"]);

  isBroken = false;
  expect([await queue.retry("2"), await queue.remove("1")]).toEqual([true, true]);
  // Half of them die again while the call runs.
  expect(await queue.retryDead()).toBe(298);
  await waitUntilDrained(queue);
  expect([done.size, await queue.removeDead()]).toEqual([300, 149]);
  expect(await queue.counts()).toEqual(EMPTY_COUNTS);
  expect(await collect(kv.keys("jobs"))).toEqual(["queue"]);
});

it("deduplicates every id for an hour, while producers and evictions race", async () => {
  await using cluster = await createTestCluster({ nodes: 2 });
  const queues = await Promise.all(cluster.nodes.map(({ kv }) => openQueue("jobs", { kv })));
  const jobs = range(2_000).map((at) => ({
    id: `${at}`.padEnd(200, "."),
    data: "x".repeat(1_500),
  }));
  const countAdded = async (queue: Queue) =>
    (await addAll(queue, jobs)).filter(({ added }) => added).length;
  const [one, two] = await Promise.all(queues.map(countAdded));
  expect(one! + two!).toBe(jobs.length);
  await settle(queues[0]!);
  expect(await countAdded(queues[1]!)).toBe(0);

  const worker = queues[0]!.work(() => {}, { concurrency: 100 });
  await waitUntilDrained(queues[0]!);
  await worker.close();
  await settle(queues[0]!);
  expect(await countAdded(queues[1]!)).toBe(0);
  cluster.advanceTime(HOUR);
  expect(await countAdded(queues[1]!)).toBe(jobs.length);
});

it("keeps the order of unawaited calls that must look ids up", async () => {
  const { kv } = await openNode();
  const queue = await openQueue<string>("jobs", { kv });
  await addAll(
    queue,
    range(300).map((at) => ({ id: `job ${at}`, data: TEXT, delay: HOUR })),
  );
  await settle(queue);
  const id = "job 299";
  const results = await Promise.all([
    queue.addMany([{ data: "twice", id }]),
    queue.remove(id),
    queue.addMany([{ data: "first", id }]),
    queue.addMany([{ data: "second" }]),
  ]);
  expect(results).toMatchObject([[{ added: false }], true, [{ added: true }], [{ added: true }]]);
  expect((await queue.list("waiting")).jobs.map(({ data }) => data)).toEqual(["first", "second"]);
});

it("archives results until they expire", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const { kv } = cluster.nodes[0]!;
  const queue = await openQueue<number>("jobs", { kv });
  const worker = queue.work(({ data }) => [data, TEXT], { concurrency: 300 });
  const jobs = range(600).map((at) => ({ data: at, id: `job ${at}`, keepResult: HOUR / 2 }));
  await addAll(queue, jobs);
  await waitUntilDrained(queue);
  await worker.close();
  await settle(queue);
  expect(await queue.waitForResult("job 3")).toEqual([3, TEXT]);
  expect(await listAll(queue, "completed", 250)).toHaveLength(600);
  expect(await queue.remove("job 4")).toBe(true);
  cluster.advanceTime(HOUR / 2);
  expect([await queue.get("job 3"), await listAll(queue, "completed", 250)]).toEqual([
    undefined,
    [],
  ]);
  // The ids outlast the results.
  const again = await addAll(queue, jobs);
  expect(again.filter(({ added }) => added).map(({ id }) => id)).toEqual(["job 4"]);
});
