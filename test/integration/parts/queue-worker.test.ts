/** Queue workers under failing commands and slow handlers. */

import { AsyncLocalStorage } from "node:async_hooks";
import { expect, it, onTestFinished, vi } from "vitest";
import { LEASE_SAFE_RATIO } from "../../../ts/base/limits.ts";
import { RaftKVError } from "../../../ts/index.ts";
import { openPart } from "../../../ts/parts/part.ts";
import { type QueueCommand, queueModule, type WorkResult } from "../../../ts/parts/queue/module.ts";
import { Queue } from "../../../ts/parts/queue/queue.ts";
import { QueueStore } from "../../../ts/parts/queue/store.ts";
import { WorkerLeases } from "../../../ts/parts/queue/worker-leases.ts";
import { openNode } from "../node/support/nodes.ts";
import { eventually, sleep } from "../node/support/waiting.ts";
import { waitUntilDrained } from "./idle-queue.ts";

const LEASE = 1_000;

/** Opens one queue twice. The commands of `far` pass through `intercept`. */
async function start(intercept: (command: QueueCommand, send: () => Promise<unknown>) => unknown) {
  const { kv } = await openNode();
  const keyspace = await openPart("jobs", queueModule, { kv });
  const store = new QueueStore(kv, keyspace);
  const far = new QueueStore(kv, keyspace);
  far.command = async <Answer>(command: QueueCommand) =>
    (await intercept(command, () => store.command(command))) as Answer;
  return {
    near: new Queue<string>(store, LEASE),
    far: new Queue<string>(far, LEASE),
  };
}

it("resumes after failing to report an outcome for longer than a lease", async () => {
  let failures = 0;
  const { near, far } = await start(async (_command, send) => {
    if (failures === 0) return send();
    await sleep(0.6 * LEASE);
    failures--;
    throw new RaftKVError("NO_LEADER", "cut off", { outcome: "not applied" });
  });
  const done: string[] = [];
  await near.add("first");
  const work = ({ data }: { data: string }) => {
    if (done.push(data) === 1) failures = 3;
  };
  await using _ = far.work(work, { concurrency: 2 });
  await eventually("the way is back", () => done.length > 0 && failures === 0);
  await near.add("second");
  await waitUntilDrained(near);
  expect(done).toEqual(["first", "first", "second"]);
});

it.each(["returns", "throws"])("redelivers a job whose handler %s on abort", async (how) => {
  let dropsReplies = true;
  const { near, far } = await start(async ({ type }, send) => {
    const answer = await send();
    if (type !== "renew" || !dropsReplies) return answer;
    throw new RaftKVError("TIMEOUT", "no answer", { outcome: "unknown" });
  });
  const attempts: number[] = [];
  await near.add("job", { attempts: 1 });
  await using _ = far.work(async ({ attempt, signal }) => {
    if (attempts.push(attempt) > 1) return;
    await new Promise((resolve) => signal.addEventListener("abort", resolve));
    dropsReplies = false;
    if (how === "throws") signal.throwIfAborted();
  });
  await waitUntilDrained(near);
  expect(attempts).toEqual([1, 1]);
  expect(await near.dead()).toEqual([]);
});

it("completes an overdue job whose handler never used its signal", async () => {
  const { near, far } = await start(async ({ type }, send) => {
    const answer = await send();
    if (type !== "renew") return answer;
    throw new RaftKVError("TIMEOUT", "no answer", { outcome: "unknown" });
  });
  let calls = 0;
  await near.add("job");
  await using _ = far.work(() => {
    calls++;
    return sleep(LEASE);
  });
  await waitUntilDrained(near);
  expect(calls).toBe(1);
});

it("skips prefetched jobs whose lease expired while the event loop was blocked", async () => {
  const { near } = await start(() => expect.unreachable());
  const [count, slow] = [400, "200"];
  await near.addMany(Array.from({ length: count }, (_, at) => ({ data: `${at}` })));
  let ended: number | undefined;
  const late: string[] = [];
  await using _ = near.work(({ data, token }) => {
    if (token === ended) late.push(data);
    if (data !== slow || ended !== undefined) return;
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1.2 * LEASE);
    ended = token;
  });
  await waitUntilDrained(near);
  expect(late).toEqual([]);
  expect(await near.dead()).toEqual([]);
});

it("stops delaying the node's close when an idle worker closes", async () => {
  const { kv } = await openNode();
  const keyspace = await openPart("jobs", queueModule, { kv });
  const done = vi.fn();
  vi.spyOn(keyspace, "delayClose").mockReturnValue(done);
  const waits = vi.spyOn(keyspace, "waitInBackground");
  const worker = new Queue(new QueueStore(kv, keyspace), LEASE).work(() => {});
  await eventually("its rest", () => waits.mock.calls.some(([, query]) => query === "wait"));
  const closing = worker.close();
  expect(done).toHaveBeenCalled();
  await closing;
});

it.each([0, 1, 60, 124])("expires on time a lease acquired after %i ms", async (after) => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const leases = new WorkerLeases(LEASE, async () => undefined);
  await vi.advanceTimersByTimeAsync(after);
  const held = leases.add(1, 1, performance.now());
  const job = new AbortController();
  held.attach(job);
  await vi.advanceTimersByTimeAsync(LEASE_SAFE_RATIO * LEASE - 1);
  expect(job.signal.aborted).toBe(false);
  await vi.advanceTimersByTimeAsync(2);
  expect(job.signal.aborted).toBe(true);
});

it("renews an overdue lease until the queue reports it lost", async () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  let lost: number[] | undefined;
  const renew = vi.fn(async () => lost);
  const held = new WorkerLeases(LEASE, renew).add(1, 1, performance.now());
  const isAbortedAfter = async (milliseconds: number) => {
    await vi.advanceTimersByTimeAsync(milliseconds);
    const job = new AbortController();
    held.attach(job);
    return job.signal.aborted;
  };
  expect(await isAbortedAfter(0.8 * LEASE)).toBe(true);
  lost = [];
  expect(await isAbortedAfter(3 * LEASE)).toBe(false);
  lost = [1];
  expect(await isAbortedAfter(LEASE)).toBe(true);
  renew.mockClear();
  await vi.advanceTimersByTimeAsync(LEASE);
  expect(renew).not.toHaveBeenCalled();
});

it("starts one computing job per event-loop turn, so that leases are renewed", async () => {
  const { near } = await start(() => undefined);
  await near.addMany(Array.from({ length: 10 }, (_, at) => ({ data: `${at}` })));
  let [inTurn, most] = [0, 0];
  const compute = () => {
    most = Math.max(most, ++inTurn);
    setImmediate(() => {
      inTurn = 0;
    });
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
    return sleep(50);
  };
  await using _ = near.work(compute, { concurrency: 10 });
  await waitUntilDrained(near);
  // The worker's own callback may run before the one that resets the count.
  expect(most).toBeLessThanOrEqual(2);
});

it("renews a lease with each progress report", async () => {
  const { near, far } = await start(({ type }, send) => (type === "renew" ? sleep(0) : send()));
  await near.add("job");
  const aborted: boolean[] = [];
  await using _ = far.work(async ({ signal, updateProgress }) => {
    for (const end = Date.now() + 1.2 * LEASE; Date.now() < end;) await updateProgress(1);
    aborted.push(signal.aborted);
  });
  await waitUntilDrained(near);
  expect(aborted).toEqual([false]);
});

it("starts no prefetched job once another process has paused the queue", async () => {
  const { near, far } = await start((_command, send) => send());
  await near.addMany(Array.from({ length: 3_000 }, (_, at) => ({ data: `${at}` })));
  let [isPaused, late] = [false, 0];
  await using _ = far.work(async ({ data }) => {
    if (isPaused) late++;
    if (data !== "1500") return;
    await near.pause();
    isPaused = true;
  });
  await expect.poll(() => near.counts()).toMatchObject({ paused: true, active: 0 });
  expect([late, (await near.counts()).waiting]).toEqual([0, 1_499]);
});

it("yields to the event loop when prefetched jobs turn out to be slow", async () => {
  const { near } = await start(() => undefined);
  const jobs = [...Array(3_000).fill("short"), ...Array(30).fill("long")];
  await near.addMany(jobs.map((data) => ({ data })));
  let [inTurn, most] = [0, 0];
  await using _ = near.work(({ data }) => {
    if (data === "short") return;
    most = Math.max(most, ++inTurn);
    setImmediate(() => {
      inTurn = 0;
    });
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
  });
  await waitUntilDrained(near);
  expect(most).toBeLessThanOrEqual(4);
});

it("runs handlers in the worker's async context, not the producer's", async () => {
  const { near } = await start(() => undefined);
  const context = new AsyncLocalStorage<string>();
  onTestFinished(() => context.disable());
  const seen: unknown[] = [];
  await using _ = context.run("worker", () => near.work(() => void seen.push(context.getStore())));
  await sleep(50);
  await Promise.all(["ada", "bob"].map((user) => context.run(user, () => near.add(user))));
  await waitUntilDrained(near);
  expect(seen).toEqual(["worker", "worker"]);
});

it("reports a job and leases the one that it triggered in one command", async () => {
  const reports: string[] = [];
  const { far } = await start(async (command, send) => {
    const result = await send();
    if (command.type === "work" && command.ends.done.length > 0) {
      reports.push(
        `${command.ends.done.length} done, ${(result as WorkResult).jobs.length} leased`,
      );
    }
    return result;
  });
  let onRun = () => {};
  await using _ = far.work(() => onRun(), { concurrency: 10 });
  for (let job = 0; job < 10; job++) {
    const hasRun = new Promise<void>((resolve) => {
      onRun = resolve;
    });
    await Promise.all([far.add("job"), hasRun]);
  }
  await waitUntilDrained(far);
  // The counts can show the last job as done before its worker has the reply.
  await expect
    .poll(() => reports.slice(-4))
    .toEqual([...Array(3).fill("1 done, 1 leased"), "1 done, 0 leased"]);
});
