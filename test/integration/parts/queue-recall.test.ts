/** Controls reach the jobs that workers have prefetched. */
import { describe, expect, it } from "vitest";
import { openQueue, type Queue } from "../../../ts/parts/index.ts";
import type { QueueCommand } from "../../../ts/parts/queue/module.ts";
import { newClient, startMembers } from "../clients/members.ts";
import { range } from "../node/listing/support.ts";
import { EMPTY_COUNTS, newGate } from "./idle-queue.ts";
import { NO_OUTCOMES, QueueHarness, type TestJob } from "./queue-harness.ts";

const JOBS = 300;

/**
 * Runs a control on a member while a client's worker runs the first job and holds the others. The
 * first job ends as soon as the control has resolved. Returns the jobs that started.
 */
async function control<Result>(apply: (queue: Queue<number>) => Promise<Result>) {
  const { member, seeds } = await startMembers(1);
  const queue = await openQueue<number>("jobs", { kv: member.kv });
  const remote = await openQueue<number>("jobs", { kv: (await newClient(seeds)).kv });
  await queue.addMany(range(0, JOBS).map((data) => ({ data, id: `j${data}` })));
  const [isRunning, mayEnd] = [newGate(), newGate()];
  const started: number[] = [];
  const worker = remote.work(({ data }) => {
    started.push(data);
    isRunning.open();
    return mayEnd.opened;
  });
  // As after many short jobs, and however slow the machine is.
  Object.assign(worker, { jobDurationMs: 0.001, expirePrefetched: () => false });
  await isRunning.opened;
  expect(await queue.counts()).toMatchObject({ active: JOBS });
  const result = await apply(queue);
  mayEnd.open();
  await expect.poll(() => queue.counts()).toMatchObject({ active: 0 });
  return { queue, result, started, worker };
}

describe("a control reaches prefetched jobs", () => {
  it("pause", async () => {
    const { queue, started } = await control((queue) => queue.pause());
    expect([started, (await queue.counts()).waiting]).toEqual([[0], JOBS - 1]);
  });

  it("drain", async () => {
    const { queue, result, started } = await control((queue) => queue.drain());
    expect([result, started, await queue.counts()]).toEqual([JOBS - 1, [0], EMPTY_COUNTS]);
  });

  it("setLimits", async () => {
    const rate = { max: 1, duration: 3_600_000 };
    const { queue, started } = await control((queue) => queue.setLimits({ rate }));
    await expect.poll(() => queue.counts()).toMatchObject({ active: 0, waiting: JOBS - 2 });
    expect(started).toEqual([0, 1]);
  });

  it("remove and cancel, which leave the order of the others alone", async () => {
    const { queue, result, started } = await control((queue) =>
      Promise.all([queue.remove("j0"), queue.remove("j1"), queue.cancel("j2"), queue.remove("j9")]),
    );
    expect(result).toEqual([false, true, true, true]);
    await expect.poll(() => queue.counts()).toEqual({ ...EMPTY_COUNTS, dead: 1 });
    expect(started).toEqual(range(0, JOBS).filter((at) => ![1, 2, 9].includes(at)));
  });
});

describe("the head", () => {
  const START = { type: "expire", recall: "start" } as const;

  function leased() {
    const queue = new QueueHarness();
    for (const data of range(0, 3)) queue.add(data);
    const jobs = queue.take(3) as [TestJob, TestJob, TestJob];
    const { token } = jobs[0];
    const answer = (back: [number, number, boolean?][], started = [token]) =>
      queue.work({ ends: { ...NO_OUTCOMES, back: back as never, started } });
    return { queue, token, answer };
  }

  it("recalls a lease only until it is confirmed, also across a renewal and a completion", () => {
    const { queue, token, answer } = leased();
    expect([queue.send(START), queue.work({}).recalled]).toEqual([token, token]);
    answer([[3, token]]);
    queue.send({ type: "renew", tokens: [token], lease: 1_000 });
    queue.work({ ends: { ...NO_OUTCOMES, done: [[1, token]] } });
    expect(queue.send(START)).toBe(0);
    expect(queue.send({ type: "remove", id: "2", recall: "before" })).toBe(false);
  });

  it("drains the jobs of a worker that answers late, but none that it had started", () => {
    const { queue, token, answer } = leased();
    const drain: QueueCommand = { type: "drain", before: 4, isLast: true };
    expect(queue.send(drain)).toBe(0);
    queue.send({ type: "expire", recall: { givesUpOn: token } });
    expect(queue.send(START)).toBe(0);
    answer([
      [1, token, false],
      [2, token],
      [3, token],
    ]);
    expect(queue.take(3).map(({ job }) => job)).toEqual([1]);
  });

  it("keeps a job whose removal has been reported as failed", () => {
    const { queue, token, answer } = leased();
    expect(queue.send({ type: "remove", id: "2", recall: "before" })).toBe("deferred");
    expect(queue.send({ type: "remove", id: "2", recall: "after" })).toBe(false);
    answer([[2, token]]);
    expect(queue.counts).toMatchObject({ waiting: 1, active: 2 });
  });
});
