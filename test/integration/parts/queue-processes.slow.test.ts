/** Queues with several producers and workers, under crashes and partitions. */
import { expect, it } from "vitest";
import { type Job, openQueue, type Queue } from "../../../ts/parts/index.ts";
import { createTestCluster, type TestNode } from "../../../ts/tools/testing/index.ts";
import { startCluster } from "../node/support/cluster.ts";
import { eventually, sleep } from "../node/support/waiting.ts";
import { EMPTY_COUNTS, waitUntilDrained } from "./idle-queue.ts";

it("runs each job once across all processes", async () => {
  const { nodes } = await startCluster(3, {});
  const queues: Queue<[by: number, number: number]>[] = [];
  for (const { kv } of nodes) {
    await kv.init();
    // A long lease, so that an overloaded machine causes no redelivery.
    queues.push(await openQueue("jobs", { kv, lease: 60_000 }));
  }
  const done: string[] = [];
  const workers = queues.map((queue) =>
    queue.work(async ({ data: [by, number] }) => {
      if (number % 20 === 0) await sleep(1);
      done.push(`${by} ${number}`);
    }),
  );
  const added = queues.map(async (queue, by) => {
    for (let number = 0; number < 300; number += 3) {
      const [one, two, three] = [number, number + 1, number + 2].map((n) => ({ data: [by, n] }));
      await Promise.all([
        queue.add(one!.data as [number, number]),
        queue.addMany([two, three] as never),
      ]);
    }
  });
  await Promise.all(added);
  await waitUntilDrained(queues[0]!);
  await Promise.all(workers.map((worker) => worker.close()));
  expect(await queues[1]!.dead()).toEqual([]);
  expect(done).toHaveLength(900);
  expect(new Set(done).size).toBe(900);
  expect(await queues[2]!.counts()).toEqual(EMPTY_COUNTS);
});

it("redelivers a crashed process's jobs with greater tokens", async () => {
  await using cluster = await createTestCluster({
    nodes: 3,
    start: ({ kv }) => openQueue("jobs", { kv }),
  });
  const [one, two, three] = cluster.nodes as [TestNode, TestNode, TestNode];
  const queue = await openQueue<number>("jobs", { kv: one.kv, lease: 1_000 });
  const dying = await openQueue<number>("jobs", { kv: three.kv, lease: 1_000 });
  await queue.addMany([1, 2, 3, 4].map((data) => ({ data, attempts: 1 })));
  const lost: Job<number>[] = [];
  dying.work((job) => new Promise(() => lost.push(job)), { concurrency: 2 });
  await eventually("two jobs are begun", () => lost.length === 2);
  const signals = lost.map(({ signal }) => signal);
  await cluster.kill(three);
  const again: Job<number>[] = [];
  const other = await openQueue<number>("jobs", { kv: two.kv, lease: 1_000 });
  await using _ = other.work((job) => again.push(job));
  await waitUntilDrained(queue);
  expect(new Set(again.map(({ data }) => data))).toEqual(new Set([1, 2, 3, 4]));
  for (const { data, token } of lost) {
    const next = again.find((job) => job.data === data)!;
    expect(next.token).toBeGreaterThan(token);
    expect(next.attempt).toBe(1);
  }
  await eventually("it hears of the loss", () => signals.every(({ aborted }) => aborted));
  expect(signals[0]!.reason).toMatchObject({ code: "TIMEOUT" });
});

it("loses no acknowledged job when the leader crashes", async () => {
  await using cluster = await createTestCluster({ nodes: 3 });
  const queues = new Map<TestNode, Queue<string>>();
  for (const node of cluster.nodes) {
    queues.set(node, await openQueue("jobs", { kv: node.kv, lease: 1_000 }));
  }
  const done = new Set<string>();
  for (const queue of queues.values()) {
    queue.work(
      async ({ data }) => {
        await sleep(1);
        done.add(data);
      },
      { concurrency: 5 },
    );
  }
  const added: string[] = [];
  let isEnding = false;
  const adding = [...queues.values()].map(async (queue, by) => {
    for (let number = 0; !isEnding; number++) {
      const data = `${by} ${number}`;
      const answer = await queue.add(data, { id: `job ${data}` }).catch(() => null);
      if (answer !== null) added.push(data);
      else await sleep(10);
    }
  });
  await eventually("the first jobs", () => done.size > 100);
  const leader = await cluster.leaderOf("jobs_0");
  await cluster.kill(leader);
  const before = done.size;
  await eventually("the others go on", () => done.size > before + 100);
  isEnding = true;
  await Promise.all(adding);
  const [survivor] = cluster.nodes.filter((node) => node !== leader);
  await waitUntilDrained(queues.get(survivor!)!);
  expect(added.length).toBeGreaterThan(200);
  expect(added.filter((data) => !done.has(data))).toEqual([]);
});

it("aborts a partitioned worker before redelivering its job", async () => {
  await using cluster = await createTestCluster({
    nodes: 3,
    start: ({ kv }) => openQueue("jobs", { kv }),
  });
  const [one, two, three] = cluster.nodes as [TestNode, TestNode, TestNode];
  const [mine, others] = await Promise.all(
    [one, two].map(({ kv }) => openQueue("jobs", { kv, lease: 2_000 })),
  );
  const events: string[] = [];
  await mine!.add("job");
  const begun = new Promise<void>((resolve) => {
    mine!.work(({ signal }) => {
      resolve();
      return new Promise((end) => {
        signal.addEventListener("abort", () => {
          events.push("lost");
          end("and what it says now comes too late");
        });
      });
    });
  });
  await begun;
  cluster.partition([one], [two, three]);
  const taken = new Promise<void>((resolve) => {
    others!.work(async () => {
      events.push("taken");
      resolve();
    });
  });
  await taken;
  expect(events).toEqual(["lost", "taken"]);
  cluster.heal();
  await waitUntilDrained(others!);
});

it("archives a large backlog and delivers it in order", async () => {
  await using cluster = await createTestCluster({ nodes: 2 });
  const [one, two] = await Promise.all(
    cluster.nodes.map(({ kv }) => openQueue<[number, string]>("jobs", { kv, lease: 60_000 })),
  );
  const text = "x".repeat(12_000);
  const count = 2_000;
  const ids: string[] = [];
  for (let at = 0; at < count; at += 100) {
    const some = Array.from({ length: 100 }, (_, next) => [at + next, text] as [number, string]);
    const added = await Promise.all(some.map((data) => one!.add(data)));
    ids.push(...added.map(({ id }) => id));
  }
  expect(await two!.counts()).toEqual({ ...EMPTY_COUNTS, waiting: count });
  let keys = 0;
  for await (const _ of cluster.nodes[0]!.kv.keys("jobs")) keys++;
  expect(keys, "most are archived").toBeGreaterThan(5);
  const removed = [3, 1_100, 1_300, count - 1];
  for (const at of removed) {
    expect(await two!.remove(ids[at]!)).toBe(true);
    expect(await one!.remove(ids[at]!)).toBe(false);
  }

  // A single worker preserves order. Several could return prefetched jobs to each other.
  const done: number[] = [];
  const worker = two!.work(({ data: [number] }) => done.push(number));
  await eventually("all are done", () => done.length >= count - removed.length, 60_000);
  await worker.close();
  const left = Array.from({ length: count }, (_, at) => at).filter((at) => !removed.includes(at));
  expect(done).toEqual(left);
  expect(await one!.counts()).toMatchObject({ waiting: 0, active: 0, dead: 0 });
  await eventually("only the head is left", async () => {
    const all: unknown[] = [];
    for await (const key of cluster.nodes[0]!.kv.keys("jobs")) all.push(key);
    return all.length === 1;
  });
});
