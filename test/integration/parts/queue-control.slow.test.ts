/** Timeouts, cancelling, postponing, default options, freeing ids and draining. */
import { expect, it, vi } from "vitest";
import {
  type Job,
  JobCancelledError,
  type JobOptions,
  JobTimeoutError,
  openQueue,
  type Queue,
} from "../../../ts/parts/index.ts";
import { Cancellations } from "../../../ts/parts/queue/cancellations.ts";
import { newClient, startMembers } from "../clients/members.ts";
import { openNode, QUICK } from "../node/support/nodes.ts";
import { collect, eventually } from "../node/support/waiting.ts";
import { EMPTY_COUNTS, listAll, newGate, settle, waitUntilDrained } from "./idle-queue.ts";

const HOUR = 3_600_000;
const DATA = { at: new Date(0), bytes: Buffer.alloc(10_000) };

const hang = () => new Promise<never>(() => {});

async function start(options = {}) {
  const { kv } = await openNode(QUICK);
  const keys = async () => (await collect(kv.keys("jobs"))).filter(Array.isArray);
  return { kv, keys, queue: await openQueue("jobs", { kv, ...options }) };
}

/** Adds more jobs than the head holds. */
async function fill(queue: Queue, optionsOf: (at: number) => JobOptions, count = 600) {
  const jobs = Array.from({ length: count }, (_, at) => ({ data: DATA, ...optionsOf(at) }));
  const added = [];
  while (jobs.length > 0) added.push(...(await queue.addMany(jobs.splice(0, 200))));
  await settle(queue);
  return added.map(({ id }) => id);
}

it("fails an attempt at its timeout, and frees the slot of a handler that never returns", async () => {
  const { queue } = await start();
  const jobs: Job[] = [];
  const worker = queue.work((job) => (job.data === "hang" && jobs.push(job) ? hang() : "done"));
  await queue.add("hang", { id: "hung", timeout: 20, attempts: 2, backoff: 0 });
  const { id } = await queue.add("next", { timeout: HOUR, keepResult: HOUR });
  expect(await queue.waitForResult(id)).toBe("done");
  await worker.close();
  expect(jobs.map(({ signal }) => signal.reason)).toEqual(
    Array(2).fill(expect.any(JobTimeoutError)),
  );
  const error = expect.stringMatching(/^JobTimeoutError: .* 20 ms/);
  expect(await queue.get("hung")).toMatchObject({ state: "dead", attempts: 2, error });
});

it("ignores what a handler does after its timeout", async () => {
  const { queue } = await start();
  const events: string[] = [];
  const worker = queue
    .work(({ signal }) => new Promise((resolve) => signal.addEventListener("abort", resolve)))
    .on("completed", () => events.push("completed"))
    .on("failed", (_job, { name }) => events.push(name));
  await queue.add(0, { timeout: 5, backoff: HOUR });
  await expect.poll(() => queue.counts()).toMatchObject({ delayed: 1 });
  await worker.close();
  expect(events).toEqual(["JobTimeoutError"]);
});

it("cancels one of a client's hung jobs from a member, long before a renewal", async () => {
  const { member, seeds } = await startMembers(1);
  const queue = await openQueue("jobs", { kv: member.kv });
  const remote = await openQueue("jobs", { kv: (await newClient(seeds)).kv, lease: HOUR });
  await queue.addMany(["a", "b", "c"].map((id) => ({ id, data: DATA, keepResult: HOUR })));
  const signals = new Map<string, AbortSignal>();
  const failed: string[] = [];
  const handler = async ({ id, signal, updateProgress }: Job) => {
    await updateProgress(id);
    signals.set(id, signal);
    await hang();
  };
  const worker = remote.work(handler, { concurrency: 2 }).on("failed", ({ id }) => failed.push(id));
  await eventually("two jobs run", () => signals.size === 2);
  const result = expect(remote.waitForResult("a")).rejects.toThrow("cancelled");
  expect([await queue.cancel("a"), await queue.cancel("a")]).toEqual([true, false]);
  await eventually("the slot is free", () => signals.size === 3);
  await result;
  const reasons = ["a", "b"].map((id) => signals.get(id)?.reason);
  expect(reasons).toEqual([expect.any(JobCancelledError), undefined]);
  expect(await queue.get("a")).toMatchObject({ state: "dead", data: DATA, progress: "a" });
  const closing = worker.close();
  await Promise.all([queue.cancel("b"), remote.cancel("c"), queue.remove("a")]);
  await closing;
  expect(failed.sort()).toEqual(["a", "b", "c"]);
});

it("stops a cancelled job although the canceller died before it notified the workers", async ({
  onTestFinished,
}) => {
  const { queue } = await start({ lease: 1_000 });
  const announce = vi.spyOn(Cancellations.prototype, "announce").mockResolvedValue();
  onTestFinished(() => announce.mockRestore());
  const started = newGate();
  const worker = queue.work(() => {
    started.open();
    return hang();
  });
  const { id } = await queue.add(0);
  await started.opened;
  const closing = worker.close();
  expect(await queue.cancel(id)).toBe(true);
  await closing;
});

it("cancels jobs that have not started, in the head, the archive and the inbox", async () => {
  const { kv, queue } = await start();
  const ids = await fill(queue, (at) => ({
    delay: at >= 450 ? HOUR : 0,
    ...(at % 4 === 0 && { id: `j${at}` }),
  }));
  const [inbox] = await kv
    .atomic()
    .command(...queue.addCommand(DATA, { id: "inbox" }))
    .commit();
  const cancelled = [...ids.filter((_, at) => at % 7 < 2), inbox as string];
  const results = await Promise.all(
    [...cancelled, inbox, "none"].map((id) => queue.cancel(id as string)),
  );
  expect(results.filter(Boolean)).toHaveLength(cancelled.length);
  const dead = await listAll(queue, "dead", 100);
  expect(dead.map(({ id }) => id).sort()).toEqual(cancelled.toSorted());
  expect(dead[0]).toMatchObject({
    data: DATA,
    attempts: 0,
    error: expect.stringContaining("cancelled"),
  });
  await queue.retry(ids[0]!);
  const ran: string[] = [];
  await using _ = queue.work(({ id }) => void ran.push(id));
  const expected = ids.filter((_, at) => at === 0 || (at < 450 && at % 7 >= 2));
  await expect.poll(() => queue.counts()).toMatchObject({ waiting: 0, active: 0 });
  expect(ran.sort()).toEqual(expected.sort());
});

it("postpones a job without using an attempt", async () => {
  const { queue } = await start();
  const attempts: number[] = [];
  await using _ = queue.work(({ attempt, postpone }) =>
    postpone(attempts.push(attempt) < 8 ? 0 : HOUR),
  );
  const { id } = await queue.add(DATA, { attempts: 1 });
  await expect
    .poll(() => queue.get(id))
    .toMatchObject({ state: "delayed", attempts: 0, data: DATA });
  expect(attempts).toEqual(Array(8).fill(1));
});

it("applies default options to every way of adding a job", async () => {
  const { kv, queue } = await start({ defaultJobOptions: { delay: HOUR, priority: 3 } });
  await queue.add(1);
  await queue.add(2, { priority: undefined, id: "two" });
  await queue.addMany([{ data: 3 }, { data: 4, priority: 0 }]);
  await kv
    .atomic()
    .command(...queue.addCommand(5))
    .commit();
  const { jobs } = await queue.list("delayed");
  expect(jobs.map(({ priority }) => priority)).toEqual([3, 3, 3, 0, 3]);
});

it("switches a default timeout and keepResult off for one job", async () => {
  const defaultJobOptions = { timeout: 1, keepResult: HOUR, attempts: 1 };
  const { kv, queue } = await start({ defaultJobOptions });
  const off = { timeout: null, keepResult: null };
  await queue.add("off", { id: "off", ...off });
  await kv
    .atomic()
    .command(...queue.addCommand("off", off))
    .commit();
  await queue.list("waiting");
  const { id } = await queue.add("default");
  const finish = newGate();
  await using _ = queue.work(() => finish.opened, { concurrency: 3 }).on("failed", finish.open);
  await expect.poll(() => queue.counts()).toEqual({ ...EMPTY_COUNTS, dead: 1 });
  expect([(await queue.get(id))?.state, await queue.get("off")]).toEqual(["dead", undefined]);
});

it("rejects a timestamp as the delay of postpone", async () => {
  const { queue } = await start();
  await using _ = queue.work(({ postpone }) => postpone(Date.now() + 5_000));
  const { id } = await queue.add(0, { attempts: 1 });
  await expect
    .poll(() => queue.get(id))
    .toMatchObject({ state: "dead", error: expect.stringContaining("time - Date.now()") });
});

it("rejects invalid options and arguments", async () => {
  const { kv, queue } = await start({ defaultJobOptions: { attempts: 2 } });
  const loose = queue as unknown as Record<string, (...args: unknown[]) => Promise<unknown>>;
  await using worker = queue.work(hang);
  for (const [call, text] of [
    [async () => worker.on("active" as never, hang as never), "are: completed, failed, error."],
    [async () => worker.once("complete" as never, hang as never), "are: completed, failed, error."],
    [async () => queue.work(hang, { limiter: {} } as never), "setLimits"],
    [() => loose.add!("welcome", { to: "ada" }), "Jobs have no name"],
    [() => loose.setLimits!({ max: 1 }), "The limits are: concurrency, rate."],
    [() => queue.add(0, { timeout: 0 }), "timeout"],
    [() => queue.add(0, { timeout: 2 ** 31 }), "timeout"],
    [() => queue.add(0, { keepId: -1 }), "keepId"],
    [() => loose.add!(0, 5), "an object"],
    [() => loose.drain!(true), "both waiting and delayed"],
    [() => loose.cancel!(7), "non-empty string"],
    [() => queue.setLimits({ concurrency: 0 }), "concurrency"],
    [() => loose.setLimits!({ rate: 10 }), "{ max: 10, duration: 1000 }"],
    [() => loose.setLimits!({ rate: { max: 10 } }), "duration"],
    [
      () => openQueue("jobs", { kv, defaultJobOptions: { id: "a" } as never }),
      "default job option",
    ],
    [() => openQueue("jobs", { kv, defaultJobOptions: { attempts: 0 } }), "attempts"],
  ] as const) {
    await expect(call()).rejects.toMatchObject({
      code: "INVALID_OPTION",
      message: expect.stringContaining(text),
    });
  }
});

it("frees the ids of completed jobs by keepId and by remove, also once they are archived", async () => {
  const { queue, keys } = await start();
  const ids = Array.from({ length: 900 }, (_, at) => `${"i".repeat(190)}${at}`);
  const keepIds = [undefined, 0, 1];
  await queue.addMany(
    ids.map((id, at) => ({ id, data: 0, keepId: at < 90 ? keepIds[at % 3] : undefined })),
  );
  await queue.add(0, { id: "result", keepId: 0, keepResult: 1 });
  const worker = queue.work(() => {}, { concurrency: 50 });
  await waitUntilDrained(queue);
  await worker.close();
  await settle(queue);
  expect(await keys()).toContainEqual(["id", ids[0]]);
  const removed = ids.filter((_, at) => at % 6 === 0);
  expect(await Promise.all(removed.map((id) => queue.remove(id)))).toEqual(removed.map(() => true));
  expect(await queue.remove(ids[0]!)).toBe(false);
  const again = await queue.addMany([...ids, "result"].map((id) => ({ id, data: 0 })));
  const isFree = ids.map((_, at) => at % 6 === 0 || (at < 90 && at % 3 > 0));
  expect(again.map(({ added }) => added)).toEqual([...isFree, true]);
});

it("drains the head, the archive and the inbox, and leaves other jobs alone", async () => {
  const { kv, keys, queue } = await start();
  const finish = newGate();
  await queue.add(0, { id: "dead" });
  await queue.cancel("dead");
  await queue.addMany(["completed", "active"].map((id) => ({ id, data: 0, keepResult: HOUR })));
  const worker = queue.work(({ id }) => id === "active" && finish.opened);
  await expect.poll(() => queue.get("active")).toMatchObject({ state: "active" });
  const closing = worker.close();
  await fill(
    queue,
    (at) => ({ id: `j${at}`, keepResult: HOUR, delay: at % 2 ? HOUR : 0, priority: at % 3 }),
    1_200,
  );
  await fill(queue, () => ({}));
  const waiters = ["j0", "j1199"].map((id) => queue.waitForResult(id).catch((error) => error));
  await kv
    .atomic()
    .command(...queue.addCommand(DATA, { id: "inbox" }))
    .commit();
  void queue.add("not awaited");
  expect(await Promise.all([queue.drain(), queue.drain()])).toEqual([1_802, 0]);
  expect(await Promise.all(waiters)).toMatchObject(
    Array(2).fill({ code: "NOT_FOUND", message: expect.stringContaining("drained") }),
  );
  expect(await queue.counts()).toEqual({ ...EMPTY_COUNTS, active: 1, dead: 1 });
  expect((await keys()).map(([table]) => table).sort()).toEqual(["completed", "dead", "id", "id"]);
  finish.open();
  await closing;
  await using _ = queue.work(() => "again");
  await queue.add(0, { id: "j1199", keepResult: HOUR });
  expect(await queue.waitForResult("j1199")).toBe("again");
});

it("drains in steps beside a producer and a worker, and every job is removed or runs", async () => {
  const { queue } = await start();
  const old = await fill(queue, (at) => ({ priority: at % 2 }), 1_500);
  const ran = new Set<string>();
  let { removed, cursor } = await queue.drainFor(0);
  expect(cursor).not.toBeNull();
  const newer = await fill(queue, () => ({}));
  await using _ = queue.work(({ id }) => void ran.add(id));
  while (cursor !== null) {
    const step = await queue.drainFor(0, cursor);
    [removed, cursor] = [removed + step.removed, step.cursor];
  }
  await waitUntilDrained(queue);
  expect(newer.filter((id) => !ran.has(id))).toEqual([]);
  expect(removed + old.filter((id) => ran.has(id)).length).toBe(old.length);
});
