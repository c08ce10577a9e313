/** The size of a queue's head and the cost of its commands. `QueueHarness` has no archive. */
import { expect, it, vi } from "vitest";
import { openQueue } from "../../../ts/parts/index.ts";
import { newJob } from "../../../ts/parts/queue/job.ts";
import { chunksOf } from "../../../ts/shard/cache/chunked-value.ts";
import { openNode } from "../node/support/nodes.ts";
import { waitUntilDrained } from "./idle-queue.ts";
import { LEASE, QueueHarness, type TestJob } from "./queue-harness.ts";

const MIB = 1024 * 1024;
const LARGE = "x".repeat(200 * 1024);

/** Leases all available jobs. */
function takeAll(queue: QueueHarness): TestJob[] {
  const leased = queue.take(100);
  return leased.length === 0 ? leased : [...leased, ...takeAll(queue)];
}

/** Returns a queue with so many active jobs that 31 more reach the limit. */
function crowdedQueue(): QueueHarness {
  const queue = new QueueHarness();
  for (let job = 0; job < 133; job++) {
    queue.add(LARGE);
    queue.take(1);
  }
  return queue;
}

it("accepts new jobs regardless of worker concurrency", async () => {
  const { kv } = await openNode();
  const queue = await openQueue<string>("jobs", { kv });
  let end = () => {};
  const ended = new Promise<void>((resolve) => {
    end = resolve;
  });
  await using _worker = queue.work(() => ended, { concurrency: 200 });
  try {
    for (let job = 0; job < 180; job++) await queue.add(LARGE);
    await queue.addMany(Array.from({ length: 20 }, () => ({ data: LARGE })));
    await expect.poll(() => queue.counts()).toMatchObject({ active: 164, waiting: 36 });
  } finally {
    end();
  }
  await waitUntilDrained(queue);
});

it("idles workers at the active size limit until a job completes", () => {
  const queue = crowdedQueue();
  for (let job = 0; job < 40; job++) queue.add(LARGE, { delay: job === 39 ? 1 : 0 });
  const leased = takeAll(queue);
  expect(leased).toHaveLength(31);
  queue.now += 1;
  expect(queue.wait).toBeGreaterThan(0);
  queue.done(leased[0]!);
  expect(queue.wait).toBe(0);
  expect(takeAll(queue)).toHaveLength(1);
});

/** Runs a change like an older release, which does not update the totals. */
function asOlderRelease<T>(queue: QueueHarness, change: () => T): T {
  const tally = structuredClone(queue.state!.tally!);
  const result = change();
  queue.state!.tally = tally;
  return result;
}

it("recomputes the active totals after an older release led the queue", () => {
  const queue = crowdedQueue();
  for (let job = 0; job < 50; job++) queue.add(LARGE);
  const leased = asOlderRelease(queue, () => queue.take(20));
  expect(takeAll(queue)).toHaveLength(11);
  asOlderRelease(queue, () => leased.slice(0, 5).map((job) => queue.done(job)));
  expect(queue.wait).toBe(0);
  expect(takeAll(queue)).toHaveLength(5);
  delete queue.state!.tally;
  expect(takeAll(queue)).toEqual([]);
});

it("scans leases only when one may have expired", () => {
  const queue = new QueueHarness();
  const tokens = Array.from({ length: 100 }, (_, job) => {
    queue.add(job);
    return queue.take(1)[0]!.token;
  });
  const { leases } = queue.state!;
  const walks = [vi.spyOn(leases, "values"), vi.spyOn(leases, Symbol.iterator)];
  for (let step = 1; step <= 100; step++) {
    queue.now += LEASE / 50;
    if (step % 20 === 0) queue.send({ type: "renew", tokens, lease: LEASE });
    queue.add(step);
    queue.done(queue.take(1)[0]!);
    expect(queue.wait).toBeGreaterThan(0);
  }
  expect(walks.reduce((sum, { mock }) => sum + mock.calls.length, 0)).toBeLessThan(5);
  queue.now += LEASE;
  expect(takeAll(queue)).toHaveLength(100);
});

it("expires a short lease on time, whichever release granted it", () => {
  const queue = new QueueHarness();
  queue.add("long");
  queue.take(1);
  const take = () => queue.work({ want: 1, lease: 1_000 });
  for (const give of [take, () => asOlderRelease(queue, take)]) {
    queue.add("short");
    give();
    queue.now += 1_000;
    expect(queue.wait).toBe(0);
    const [again] = queue.take(1) as [TestJob];
    expect(again.data).toBe("short");
    queue.done(again);
  }
});

it("chunks a few large jobs so that other commands do not rewrite them", () => {
  const queue = new QueueHarness();
  for (let job = 0; job < 3; job++) {
    queue.add(LARGE);
    queue.fail(queue.take(1)[0]!, null);
  }
  const pieces = chunksOf(queue.state) ?? [];
  expect(pieces.filter(([, piece]) => piece!.length > LARGE.length)).toHaveLength(3);
});

it("counts job ids against the queue's capacity", () => {
  const queue = new QueueHarness();
  while (queue.footprint[0] < 9 * MIB) queue.add(LARGE, { delay: 1 });
  const jobs = Array.from({ length: 10_000 }, (_, at) =>
    newJob(at, { id: `${at}`.padEnd(99, "x") }),
  );
  queue.send({ type: "add", jobs, isAgain: true });
  expect(queue.send({ type: "add", jobs: [], isAgain: true })).toMatchObject({ numbers: null });
});
