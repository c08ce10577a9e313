/** The work that a transaction's job causes on the head of its queue. */
import { expect, test, vi } from "vitest";
import { Coordinator } from "../../../ts/calls/transactions/coordinator.ts";
import { openStore } from "../../../ts/index.ts";
import { openQueue } from "../../../ts/parts/index.ts";
import { QueueConnection } from "../../../ts/parts/queue/connection.ts";
import { WatchedMap } from "../../../ts/shard/cache/watched-map.ts";
import { range } from "../node/listing/support.ts";
import { eventually } from "../node/support/waiting.ts";
import { allKvs, type Kv, useCluster } from "./harness.ts";
import { combine, type Work, workSoFar } from "./work.ts";

useCluster();

async function openShop(kv: Kv, name: string) {
  const orders = await openStore<number>({ kv, name: `${name}-orders` });
  return { orders, queue: await openQueue<number>(name, { kv }) };
}

/** A keyspace that only some members open may have to move to another group. */
function openEverywhere(name: string) {
  return Promise.all(allKvs().map((kv) => openShop(kv, name)));
}

async function workOf(run: () => Promise<unknown>): Promise<Work> {
  const before = await workSoFar([]);
  await run();
  return combine(await workSoFar([]), before, (a, b) => a - b);
}

test.each(["member", "client"])("a %s's job needs no move and no dry run", async (origin) => {
  const { orders, queue } = (await openEverywhere(origin)).at(origin === "member" ? 0 : -1)!;
  using moves = vi.spyOn(QueueConnection.prototype, "transact");
  using listings = vi.spyOn(QueueConnection.prototype, "scan");
  using dryRuns = vi.spyOn(Coordinator.prototype, "dryRun");
  let runs = 0;
  const inCallback = (at: number) =>
    orders.transaction((tx) => {
      runs++;
      tx.defer.set(at, at);
      return tx.enqueue(queue, at);
    });
  await orders.atomic().set(0, 0).enqueue(queue, 0).commit({ id: origin });
  const ids = await Promise.all(range(1, 101).map(inCallback));
  const calls = [moves, listings, dryRuns].map(({ mock }) => mock.calls.length);
  expect([runs, ...calls]).toEqual([100, 0, 0, 0]);
  const { jobs } = await queue.list("waiting", { limit: 200 });
  expect(new Map(jobs.slice(1).map(({ id, data }) => [id, data]))).toEqual(
    new Map(ids.map((id, at) => [id, at + 1])),
  );
});

test("the transactions of all processes share their entries, beside workers", async () => {
  const CALLERS = 100;
  const shops = await openEverywhere("busy");
  const done: number[] = [];
  const workers = shops.map(({ queue }) =>
    queue.work(({ data }) => void done.push(data), { concurrency: 20 }),
  );
  const all = range(0, CALLERS * shops.length);
  const { entries } = await workOf(async () => {
    const commits = all.map((at) => {
      const { orders, queue } = shops[at % shops.length]!;
      const check = at % 5 === 0 ? 1 : undefined;
      return orders.atomic().enqueue(queue, at).check(at, check).set(at, at).commit();
    });
    await Promise.all(commits);
  });
  const accepted = all.filter((at) => at % 5 !== 0);
  await eventually("all jobs", () => done.length >= accepted.length);
  await Promise.all(workers.map((worker) => worker.close()));
  expect(done.sort((a, b) => a - b)).toEqual(accepted);
  expect(entries).toBeLessThan(all.length / 2);
});

test("a job reads and writes little of a large head, even if its transaction fails", async () => {
  const { orders, queue } = (await openEverywhere("long"))[0]!;
  await queue.addMany(range(0, 10_000).map((data) => ({ data })));
  // A repeat fails on its id, which is evaluated after the job.
  const checkOut = (at: number) =>
    orders
      .atomic()
      .enqueue(queue, at)
      .set(at, at)
      .commit({ id: `long ${at}` });
  // While an add is in flight, a query reads a second copy of the head.
  const addAndCount = async () => {
    let isAdded = false;
    const adding = queue.addMany([{ data: 0 }]).finally(() => {
      isAdded = true;
    });
    while (!isAdded) await queue.counts();
    await adding;
  };
  const round = async (at: number) => {
    expect(await checkOut(at)).toEqual(await checkOut(at));
    await addAndCount();
  };
  await round(0);
  using decodedEntries = vi.spyOn(WatchedMap, "fill");
  const { bytesWritten } = await workOf(async () => {
    for (const at of range(1, 11)) await round(at);
  });
  // The first round may not have needed the second copy.
  expect(decodedEntries.mock.calls.length).toBeLessThan(15_000);
  expect(bytesWritten).toBeLessThan(50_000);
  expect((await queue.counts()).waiting).toBe(10_022);
});

test("a batch logs the counters of the head once", async () => {
  const { orders, queue } = (await openEverywhere("logged"))[0]!;
  await queue.addMany(range(0, 1_000).map((data) => ({ data })));
  const { bytesWritten } = await workOf(() =>
    Promise.all(range(0, 200).map((at) => orders.atomic().enqueue(queue, at).commit())),
  );
  expect(bytesWritten / 200).toBeLessThan(300);
});
