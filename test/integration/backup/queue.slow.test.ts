/** Backup and restore of a large queue while its workers run. */

import { join } from "node:path";
import { expect, it, vi } from "vitest";
import { ClusterTarget } from "../../../ts/admin/backup/target.ts";
import type { RaftKVNode } from "../../../ts/index.ts";
import { openQueue } from "../../../ts/parts/index.ts";
import { Archive } from "../../../ts/parts/queue/archive/archive.ts";
import { TransactionJobs } from "../../../ts/parts/queue/transaction-jobs.ts";
import { lifecycleOf } from "../node/support/internals.ts";
import { openNode, QUICK, scratchDirectory } from "../node/support/nodes.ts";
import { collect, eventually, sleep, waitForShards } from "../node/support/waiting.ts";
import { EMPTY_COUNTS, settle, waitUntilDrained } from "../parts/idle-queue.ts";

const TEXT = "x".repeat(20_000);
const { mark } = ClusterTarget.prototype;
const JOBS = 600;

function open({ kv }: RaftKVNode) {
  const policy = { maxShards: 3, maxKeysPerShard: 20 };
  return openQueue<[number, string]>("jobs", { kv, policy, lease: 2_000 });
}

function jobs(from: number) {
  return Array.from({ length: 100 }, (_, at) => ({ data: [from + at, TEXT] as [number, string] }));
}

/** Backs a queue up while a worker drains it, and returns the jobs that had not started by then. */
async function backUpInUse() {
  const node = await openNode(QUICK);
  const queue = await open(node);
  for (let from = 0; from < JOBS; from += 100) await queue.addMany(jobs(from));
  await waitForShards(node, "jobs", 3);
  const started = new Set<number>();
  const worker = queue.work(({ data: [at] }) => {
    // The second half is left for after the restore.
    return started.add(at).size < JOBS / 2 ? sleep(1) : queue.pause();
  });
  await eventually("the worker to load jobs", () => started.size > 50);
  const directory = join(scratchDirectory(), "backup");
  await node.fleet.admin.backup(directory);
  await worker.close();
  const owed = Array.from({ length: JOBS }, (_, at) => at).filter((at) => !started.has(at));
  expect(owed.length).toBeGreaterThan(JOBS / 3);
  return { node, queue, directory, owed };
}

it("restores into a new cluster whose workers are running", async () => {
  const { directory, owed } = await backUpInUse();
  const node = await openNode(QUICK);
  const queue = await open(node);
  const done: number[] = [];
  await using _ = queue.work(({ data: [at] }) => done.push(at));
  await node.fleet.admin.restore(directory);
  await queue.resume();
  await waitUntilDrained(queue);
  expect(done).toEqual(expect.arrayContaining(owed));
  expect(new Set(done).size).toBe(done.length);
  expect(await queue.counts()).toEqual(EMPTY_COUNTS);
  expect(await collect(node.kv.keys("jobs"))).toEqual(["queue"]);
});

it("replaces a queue whose workers are running with exactly the saved jobs", async () => {
  const { node, queue, directory, owed } = await backUpInUse();
  for (let from = 0; from < 200; from += 100) await queue.addMany(jobs(10_000 + from));
  await queue.addMany(jobs(20_000).map((job) => ({ ...job, delay: 3_600_000 })));
  await queue.resume();
  let isRestored = false;
  const done: number[] = [];
  await using _ = queue.work(({ data: [at] }) => {
    done.push(at);
    return isRestored || sleep(2);
  });
  await node.fleet.admin.restore(directory, { exact: true });
  isRestored = true;
  const before = done.length;
  await queue.resume();
  await waitUntilDrained(queue);
  expect(done).toEqual(expect.arrayContaining(owed));
  expect(done.slice(before).filter((at) => at >= JOBS)).toEqual([]);
  expect(await queue.counts()).toEqual(EMPTY_COUNTS);
  expect(await collect(node.kv.keys("jobs"))).toEqual(["queue"]);
});

it("keeps the archive closed during a stalled restore, until it is rerun or skipped", async () => {
  const { node, queue, directory, owed } = await backUpInUse();
  const stalled = vi.spyOn(ClusterTarget.prototype, "mark");
  stalled.mockImplementation(async function (this: ClusterTarget, keyspace, step) {
    if (step === "finish") throw new Error("the restore died");
    await mark.call(this, keyspace, step);
  });
  await expect(node.fleet.admin.restore(directory, { exact: true })).rejects.toThrow();
  stalled.mockRestore();
  // Lets writes through, as a restore into an empty queue does.
  const options = { hold: { by: "restore", since: 1 } } as const;
  const ports = lifecycleOf(node).adminPorts();
  await ports.directoryCommand({ type: "setKeyspaceOptions", name: "jobs", options });
  using routes = vi.spyOn(TransactionJobs.prototype, "dispatch");
  await node.kv
    .atomic()
    .command(...queue.addCommand(jobs(0)[0]!.data))
    .commit();
  expect(routes.mock.calls.map(([route]) => route)).toEqual(["head", "inbox"]);
  const keys = (await collect(node.kv.keys("jobs"))).length;
  await queue.resume();
  const done: number[] = [];
  await using _ = queue.work(({ data: [at] }) => done.push(at));
  using recover = vi.spyOn(Archive.prototype, "recover");
  await eventually("refused moves", () => recover.mock.calls.length > 5);
  expect(await collect(node.kv.keys("jobs"))).toHaveLength(keys);
  await queue.skipMissing();
  await waitUntilDrained(queue);
  expect(done).toEqual(expect.arrayContaining(owed));
});

it("replaces the jobs and ids of another history", async () => {
  const node = await openNode(QUICK);
  const queue = await open(node);
  const [monday, tuesday] = [join(scratchDirectory(), "a"), join(scratchDirectory(), "b")];
  const named = (from: number) => jobs(from).map((job) => ({ ...job, id: `job ${job.data[0]}` }));
  for (const from of [0, 100]) await queue.addMany(named(from));
  await settle(queue);
  await node.fleet.admin.backup(monday);
  for (let at = 0; at < 200; at += 2) await queue.remove(`job ${at}`);
  await node.fleet.admin.backup(tuesday);
  await node.fleet.admin.restore(monday, { exact: true });
  await node.fleet.admin.restore(tuesday, { exact: true });
  const again = await queue.addMany(named(100));
  expect(again.map(({ added }) => added)).toEqual(again.map((_, at) => at % 2 === 0));
  const done: number[] = [];
  await using _ = queue.work(({ data: [at] }) => done.push(at));
  await waitUntilDrained(queue);
  const expected = Array.from({ length: 200 }, (_, at) => at).filter((at) => at % 2 || at >= 100);
  expect(done.sort((a, b) => a - b)).toEqual(expected);
});
