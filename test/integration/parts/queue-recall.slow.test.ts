/** Controls reach the jobs that workers have prefetched. */
import { describe, expect, it, vi } from "vitest";
import { openQueue, type Queue } from "../../../ts/parts/index.ts";
import type { EditResult, QueueCommand, WorkResult } from "../../../ts/parts/queue/module.ts";
import { RECALL_TIMEOUT_MS } from "../../../ts/parts/queue/recaller.ts";
import type { QueueStore } from "../../../ts/parts/queue/store.ts";
import { newClient, startMembers } from "../clients/members.ts";
import { range } from "../node/listing/support.ts";
import { openNode, QUICK } from "../node/support/nodes.ts";
import { sleep } from "../node/support/waiting.ts";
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

describe("a worker whose leases arrive late", () => {
  /** Adds a job, and starts a worker that gets each lease once `delay` has resolved. */
  async function slowWorker(delay: (startsWithin?: number) => Promise<unknown>) {
    const { kv } = await openNode(QUICK);
    const [queue, remote] = [await openQueue("jobs", { kv }), await openQueue("jobs", { kv })];
    await queue.add(0);
    const { store } = remote as unknown as { store: QueueStore };
    const send = store.command.bind(store);
    vi.spyOn(store, "command").mockImplementation(async (command) => {
      const result = await send<WorkResult>(command);
      if (command.type === "work" && result.jobs.length > 0) await delay(command.startsWithin);
      return result;
    });
    const events: string[] = [];
    return { queue, events, worker: remote.work(() => void events.push("started")) };
  }

  it.each(["pause", "drain"] as const)("starts no job after %s has resolved", async (action) => {
    const [isLeased, mayArrive] = [newGate(), newGate()];
    const { queue, events } = await slowWorker(() => {
      isLeased.open();
      return mayArrive.opened;
    });
    await isLeased.opened;
    await queue[action]();
    mayArrive.open();
    await expect.poll(() => queue.counts()).toMatchObject({ active: 0 });
    expect([events, (await queue.counts()).waiting]).toEqual([[], action === "pause" ? 1 : 0]);
  });

  it("still runs jobs, because controls then wait longer for it", async () => {
    const isLeasedAgain = newGate();
    let leases = 0;
    const isLonger: boolean[] = [];
    const { queue, events } = await slowWorker((startsWithin) => {
      isLonger.push(startsWithin !== undefined);
      if (++leases === 3) isLeasedAgain.open();
      return sleep(RECALL_TIMEOUT_MS + 300);
    });
    await isLeasedAgain.opened;
    // A single stall must not make controls wait longer for a worker that then dies.
    expect(isLonger).toEqual([false, false, true]);
    await queue.pause();
    events.push("paused");
    await queue.resume();
    await expect.poll(() => queue.counts(), { timeout: 20_000 }).toEqual(EMPTY_COUNTS);
    // Only a stall of the machine makes the third lease late too.
    expect(events).toEqual(leases === 3 ? ["started", "paused"] : ["paused", "started"]);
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
    expect(queue.send({ type: "remove", id: "2", recall: "before" })).toBe(token);
    expect(queue.send({ type: "remove", id: "2", recall: token })).toBe(false);
    answer([[2, token]]);
    expect(queue.counts).toMatchObject({ waiting: 1, active: 2 });
  });

  it.each(["remove", "cancel"] as const)("gives %s no result of an earlier job", (type) => {
    const queue = new QueueHarness();
    const edit = (recall: "before" | number) => queue.send({ type, id: "a", recall }) as EditResult;
    queue.add(0, { id: "a" });
    const [first] = queue.take(1) as [TestJob];
    // This caller does not come back in time.
    edit("before");
    queue.work({ ends: { ...NO_OUTCOMES, back: [[first.job, first.token]], started: [] } });
    queue.send({ type: "remove", id: "a" });
    queue.add(1, { id: "a" });
    const [{ token }] = queue.take(1) as [TestJob];
    edit("before");
    queue.work({ ends: { ...NO_OUTCOMES, started: [token] } });
    expect([edit(token), queue.counts.active]).toEqual(
      type === "remove" ? [false, 1] : ["stopped", 0],
    );
    expect(edit(first.token)).toBe(true);
  });
});
