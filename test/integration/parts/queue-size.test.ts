/** The size of a queue's head and the cost of its commands. `QueueHarness` has no archive. */
import { expect, it, vi } from "vitest";
import { encodeValue } from "../../../ts/base/codec/value.ts";
import { openQueue } from "../../../ts/parts/index.ts";
import { newJob } from "../../../ts/parts/queue/job.ts";
import { BYTES_MAX, type NewPage, type Page } from "../../../ts/parts/queue/legacy/pages.ts";
import type { AddResult } from "../../../ts/parts/queue/module.ts";
import { chunksOf } from "../../../ts/shard/leader/cache/chunked-value.ts";
import { openNode } from "../node/support/nodes.ts";
import { waitUntilDrained } from "./idle-queue.ts";
import { LEASE, NO_OUTCOMES, QueueHarness, type TestJob } from "./queue-harness.ts";

const MIB = 1024 * 1024;
const BACKUP_BYTES_MAX = 16 * MIB;
const LARGE = "x".repeat(200 * 1024);

/** A queue with its pages. */
class PagedQueue extends QueueHarness {
  private readonly pages = new Map<string, Page>();

  /** Adds jobs and pages out those that qualify. */
  fill(count: number): void {
    for (let job = 0; job < count; job++) {
      this.add(LARGE);
      const page = this.query("next page") as NewPage | null;
      if (page === null || page.jobs.length < 3) continue;
      const name = `from ${page.from}`;
      this.pages.set(name, page.jobs);
      this.send({ type: "release", name, page, writtenAt: this.now });
    }
  }

  /** Fails every available job and returns their number. */
  failAll(delay: number | null): number {
    let count = 0;
    while (this.wait === 0) {
      const { token, jobs, page } = this.work({ want: 1 });
      if (page !== null) this.send({ type: "bring", name: page, jobs: this.pages.get(page)! });
      const failed = jobs.map(([job]) => [job, token, "failed", delay] as const);
      const next = this.work({ ends: { ...NO_OUTCOMES, failed } }).page;
      if (next !== null) this.send({ type: "bring", name: next, jobs: this.pages.get(next)! });
      count += jobs.length;
    }
    return count;
  }
}

it("stalls before dead jobs outgrow a backup and resumes when they are removed", () => {
  const queue = new PagedQueue();
  queue.fill(100);
  const died = queue.failAll(null);
  expect(encodeValue(queue.state).length).toBeLessThan(BACKUP_BYTES_MAX);
  expect(queue.counts).toMatchObject({ dead: died, waiting: 100 - died });
  for (let job = 1; job <= died; job++) queue.send({ type: "remove", id: `${job}` });
  expect(queue.failAll(null)).toBe(100 - died);
});

it("retries failed jobs while pages wait for space", () => {
  const queue = new PagedQueue();
  queue.fill(100);
  const failed = queue.failAll(500);
  expect(encodeValue(queue.state).length).toBeLessThan(BACKUP_BYTES_MAX);
  queue.now += 500;
  expect(queue.failAll(500)).toBe(failed);
});

it("asks workers to page out newer jobs when a page does not fit", () => {
  const queue = new PagedQueue();
  queue.fill(30);
  const jobs = [newJob(LARGE, undefined)];
  while ((queue.send({ type: "add", jobs, isAgain: true }) as AddResult).numbers !== null);
  queue.failAll(null);
  queue.now += 1_000;
  expect(queue.work({ want: 1 })).toMatchObject({ jobs: [], page: null, noRoom: "relieve" });
});

it("stays small enough for backups when tiny jobs fail with long errors", () => {
  const queue = new QueueHarness();
  const ids = Array.from({ length: 5_000 }, (_, at) => `id ${at}`.padEnd(200, "."));
  queue.send({ type: "add", jobs: ids.map((id) => newJob(0, { id })), isAgain: false });
  const done = queue.take(5_000).map(({ job, token }, at) => [job, token, ids[at]!] as const);
  queue.work({ ends: { ...NO_OUTCOMES, done } });
  const jobs = Array.from({ length: 1_000 }, () => newJob(0, undefined));
  while ((queue.send({ type: "add", jobs, isAgain: false }) as AddResult).numbers !== null);
  const error = "误".repeat(1_000);
  for (let leased = queue.take(1_000); leased.length > 0; leased = queue.take(1_000)) {
    const failed = leased.map(({ job, token }) => [job, token, error, null] as const);
    queue.work({ ends: { ...NO_OUTCOMES, failed } });
  }
  expect(encodeValue(queue.state).length).toBeLessThan(BACKUP_BYTES_MAX);
});

/** Leases all available jobs. */
function takeAll(queue: QueueHarness): TestJob[] {
  const leased = queue.take(100);
  return leased.length === 0 ? leased : [...leased, ...takeAll(queue)];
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
  const queue = new QueueHarness();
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
  const queue = new QueueHarness();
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

it("does not revive a removed job from a duplicate page", () => {
  const queue = new QueueHarness();
  for (let job = 0; job < 20; job++) queue.add(LARGE);
  const page = queue.query("next page") as NewPage;
  const release = (name: string) =>
    queue.send({ type: "release", name, page, writtenAt: queue.now });
  release("quick");
  const job = page.from;
  expect(queue.send({ type: "remove from page", id: `${job}`, job, page: "quick" })).toBe(true);
  queue.send({ type: "bring", name: "quick", jobs: page.jobs });
  if (release("slow")) queue.send({ type: "bring", name: "slow", jobs: page.jobs });
  expect(queue.take(20).map((leased) => leased.job)).not.toContain(job);
});

it("counts job ids against the queue's capacity", () => {
  const queue = new QueueHarness();
  while (queue.footprint[0] < BYTES_MAX - 3 * MIB) queue.add(LARGE, { delay: 1 });
  const jobs = Array.from({ length: 10_000 }, (_, at) =>
    newJob(at, { id: `${at}`.padEnd(99, "x") }),
  );
  expect(queue.send({ type: "add", jobs, isAgain: true })).toMatchObject({ numbers: null });
});
