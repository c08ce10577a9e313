/** A queue's rate and concurrency limits. */
import { expect, it, vi } from "vitest";
import { type LimitChanges, openQueue } from "../../../ts/parts/index.ts";
import { QueueConnection } from "../../../ts/parts/queue/connection.ts";
import type { HeadView } from "../../../ts/parts/queue/head-queries.ts";
import type { WorkResult } from "../../../ts/parts/queue/module.ts";
import { newClient, startMembers } from "../clients/members.ts";
import { eventually, sleep } from "../node/support/waiting.ts";
import { waitUntilDrained } from "./idle-queue.ts";
import { LEASE, NO_OUTCOMES, QueueHarness, START } from "./queue-harness.ts";

const HOUR = 3_600_000;

function limited(changes: LimitChanges, jobs = 1_000) {
  const queue = new QueueHarness();
  for (let job = 0; job < jobs; job++) queue.add(job);
  queue.send({ type: "limit", changes });
  /** Completes the jobs of an earlier result, and asks for more. */
  const ask = (worker: string, want = 1, before?: WorkResult) => {
    const done = before?.jobs.map(([job]) => [job, before.token] as const) ?? [];
    return queue.work({ worker, want, ends: { ...NO_OUTCOMES, done } });
  };
  return { queue, ask, waitOf: (waiter: string) => queue.query({ waiter }) as number };
}

it("starts at most max jobs in any window, close to that many, and bounds its state", () => {
  const { queue, ask, waitOf } = limited({ rate: { max: 100, duration: 1_000 } });
  const starts: number[] = [];
  let last: WorkResult | undefined;
  let refusals = 0;
  while (queue.now < START + 8_000) {
    last = ask("a", 1, last);
    if (last.jobs.length > 0) starts.push(queue.now);
    else refusals++;
    expect(queue.state?.limiter?.starts.length).toBeLessThanOrEqual(52);
    queue.now += Math.max(3, waitOf("a"));
  }
  // A refused worker is told when to ask again.
  expect(refusals).toBeLessThan(starts.length / 5);
  expect(starts.filter((time, at) => at >= 100 && time - starts[at - 100]! < 1_000)).toEqual([]);
  expect(starts.length).toBeGreaterThanOrEqual(780);
});

it("neither bursts nor stalls when a restored head is ahead of the clock", () => {
  const { queue, ask, waitOf } = limited({ rate: { max: 2, duration: 500 } });
  ask("a", 2, ask("a", 5));
  queue.now -= HOUR;
  expect(waitOf("a")).toBe(0);
  expect(ask("a", 2)).toMatchObject({ jobs: [], wait: 500 });
  queue.now += 500;
  expect(ask("a", 5).jobs).toHaveLength(2);
});

it("gives the slots of a crashed worker to others when its lease expires", () => {
  const { queue, ask, waitOf } = limited({ concurrency: 3 });
  expect(ask("crashed", 3).jobs).toHaveLength(3);
  expect(ask("b", 9)).toMatchObject({ jobs: [], wait: 1_000 });
  queue.now += LEASE - 10;
  expect(waitOf("b")).toBe(10);
  queue.now += 10;
  expect(ask("b", 9).jobs.map(([job]) => job)).toEqual([1, 2, 3]);
});

it("serves waiting workers in order, and passes over one that is gone", () => {
  const { queue, ask, waitOf } = limited({ concurrency: 1 });
  const first = ask("a");
  for (const worker of ["b", "gone", "closed", "c"]) ask(worker);
  queue.work({ worker: "closed", isClosing: true });
  queue.now += 500;
  expect(ask("a", 1, first).jobs).toEqual([]);
  expect(["b", "gone", "c", "a"].map(waitOf)).toEqual([0, 250, 500, 750]);
  // A short job is followed by the next without a handover.
  const second = ask("b", 1, ask("b"));
  expect(second.jobs).toHaveLength(1);
  queue.now += 100;
  expect([ask("b", 1, second).jobs, ask("c").jobs, waitOf("c")]).toEqual([[], [], 250]);
  queue.now += 250;
  expect(ask("c").jobs).toHaveLength(1);
  expect(queue.state?.limiter?.waiters).toEqual(["a", "b"]);
});

it("keeps an id for longer than the default, and does not archive one that was removed", () => {
  const queue = new QueueHarness();
  queue.send({ type: "create archive" });
  const ids = Array.from({ length: 700 }, (_, at) => `${"i".repeat(190)}${at}`);
  for (const id of ids) queue.add(0, { id, keepId: 2 * HOUR });
  for (const [at, job] of queue.take(700).entries()) queue.done(job, ids[at]);
  queue.now += 2 * HOUR - 1;
  expect(queue.add(0, { id: ids[1] })).toBe(0);
  const { version, retired } = queue.query({ view: "task", dead: 0 }) as HeadView;
  expect(queue.send({ type: "remove", id: ids[0]! })).toBe(true);
  const move = { type: "move", from: version!, to: version! + 1, retired } as const;
  expect(() => queue.send(move)).toThrow("has changed");
  queue.now += 1;
  expect(queue.add(0, { id: ids[1] })).toBeGreaterThan(0);
});

it("shares a concurrency limit among the workers of a member and a client", async () => {
  const { member, seeds } = await startMembers(1);
  const queue = await openQueue("jobs", { kv: member.kv });
  const remote = await openQueue("jobs", { kv: (await newClient(seeds)).kv });
  expect(await remote.setLimits({ concurrency: 2 })).toEqual({ concurrency: 2 });
  await queue.addMany(Array(1_000).fill({ data: 0 }));
  let [running, most] = [0, 0];
  const served = new Set<number>();
  const workers = [queue, queue, remote, remote].map((one, at) => {
    const handler = async () => {
      most = Math.max(most, ++running);
      served.add(at);
      await sleep(5);
      running--;
    };
    return one.work(handler, { concurrency: 10 });
  });
  await eventually("every worker has had a job", () => served.size === 4);
  expect(most).toBe(2);
  expect(await queue.setLimits({ concurrency: null })).toEqual({});
  await waitUntilDrained(queue);
  await Promise.all(workers.map((worker) => worker.close()));
  expect(most).toBeGreaterThan(2);
});

it("sends no commands while the rate holds it back, and wakes when the limit is raised", async ({
  onTestFinished,
}) => {
  const { member } = await startMembers(1);
  const queue = await openQueue("jobs", { kv: member.kv });
  const rate = { max: 3, duration: HOUR };
  await queue.setLimits({ rate });
  await queue.addMany(Array(10).fill({ data: 0 }));
  await using _ = queue.work(() => {}, { concurrency: 2 });
  await expect
    .poll(() => queue.counts())
    .toMatchObject({ waiting: 7, active: 0, limits: { rate } });
  const command = vi.spyOn(QueueConnection.prototype, "command");
  onTestFinished(() => command.mockRestore());
  await sleep(300);
  expect(command.mock.calls.length).toBeLessThanOrEqual(1);
  await queue.setLimits({ rate: { ...rate, max: 5 } });
  await expect.poll(() => queue.counts()).toMatchObject({ waiting: 5, active: 0 });
});
