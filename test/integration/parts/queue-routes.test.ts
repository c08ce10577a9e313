/** A transaction's job goes to the head of its queue if it can, and otherwise through the inbox. */
import { expect, it, vi } from "vitest";
import { Coordinator } from "../../../ts/calls/transactions/coordinator.ts";
import { openStore, type ValuePerKey } from "../../../ts/index.ts";
import { type JobOptions, openQueue, type QueueOptions } from "../../../ts/parts/index.ts";
import { Inbox } from "../../../ts/parts/queue/archive/inbox.ts";
import { TransactionJobs } from "../../../ts/parts/queue/transaction-jobs.ts";
import { range } from "../node/listing/support.ts";
import { openNode } from "../node/support/nodes.ts";
import { eventually, sleep } from "../node/support/waiting.ts";
import { listAll, newGate, settle } from "./idle-queue.ts";

const LARGE = "x".repeat(600_000);

/** A value with a large Map, whose command throws if it is told to. */
const REFUSING: ValuePerKey<Map<number, string>, string, boolean, null, null, null> = {
  command(map = new Map(range(0, 100).map((at) => [at, "x".repeat(100)])), _size, _key, throws) {
    if (throws) throw new Error("refused");
    return [null, 1, map, 1];
  },
  query: () => [null, 1],
};

async function start(options: QueueOptions = {}) {
  const { kv } = await openNode();
  const orders = await openStore<number>({ kv, name: "orders" });
  const queue = await openQueue("jobs", { kv, ...options });
  const dispatches = vi.spyOn(TransactionJobs.prototype, "dispatch");
  const forms = {
    atomic: async (data: unknown, job?: JobOptions, id?: string) => {
      const outcome = await orders.atomic().increment("n").enqueue(queue, data, job).commit({ id });
      return outcome.ok ? outcome.results[1] : undefined;
    },
    callback: (data: unknown, job?: JobOptions, id?: string) =>
      orders.transaction(
        async (tx) => {
          await tx.increment("n");
          return tx.enqueue(queue, data, job);
        },
        { id },
      ),
  };
  return {
    kv,
    orders,
    queue,
    forms,
    /** The routes that jobs have taken since the last call. */
    routes: () => dispatches.mock.calls.splice(0).map(([route]) => route),
    waiting: () => listAll(queue, "waiting", 1_000),
    [Symbol.dispose]: () => dispatches.mockRestore(),
  };
}

/** Leaves moves to lookups, and to the transactions that wait for one. */
function stopPolls() {
  return vi.spyOn(Inbox.prototype, "expectJobs").mockReturnValue();
}

const FORMS = ["atomic", "callback"] as const;

it.each(FORMS)("uses the inbox only for a custom id or another group: %s", async (form) => {
  using shop = await start();
  const { kv, queue, forms, routes } = shop;
  const id = await forms[form](new Date(0), { delay: 60_000, priority: 2 });
  expect(routes()).toEqual(["head"]);
  expect(await queue.get(id!)).toMatchObject({ state: "delayed", data: new Date(0), priority: 2 });
  await forms[form](1, { id: "custom" });
  expect(routes()).toEqual(["inbox"]);
  await shop.waiting();

  const apart = await openQueue("apart", { kv, policy: { maxShards: 1 } });
  await shop.orders.atomic().increment("n").enqueue(apart, 1).commit();
  await shop.orders.atomic().enqueue(apart, 2).enqueue(queue, 2).commit();
  expect(routes()).toEqual(["inbox", "inbox", "inbox"]);
  await shop.waiting();

  using _ = vi.spyOn(Coordinator.prototype, "hasSharedGroups", "get").mockReturnValue(false);
  await forms[form](3);
  expect(routes()).toEqual(["inbox"]);
  expect((await shop.waiting()).map(({ data }) => data)).toEqual([1, 2, 3]);
});

it.each(FORMS)("recognizes a repeat whose job would take the other route: %s", async (form) => {
  using shop = await start();
  using _ = stopPolls();
  const add = shop.forms[form];
  const onHead = await add("head", {}, "first");
  await add("custom", { id: "custom" });
  const inInbox = await add("behind", {}, "second");
  expect(shop.routes()).toEqual(["head", "inbox", "behind"]);
  expect(await add("head", {}, "first")).toBe(onHead);
  await shop.waiting();
  expect(await add("behind", {}, "second")).toBe(inInbox);
  expect((await shop.waiting()).map(({ id }) => id)).toEqual([onHead, "custom", inInbox]);
  expect(await shop.orders.get("n")).toBe(3);
});

it.each(FORMS)("commits once and in order although the head is full: %s", async (form) => {
  using shop = await start();
  using _ = vi
    .spyOn(TransactionJobs.prototype as never as { addedToHead(): void }, "addedToHead")
    .mockReturnValue();
  const ids: unknown[] = [];
  for (const at of range(0, 8)) ids.push(await shop.forms[form](LARGE, {}, `order ${at}`));
  expect(shop.routes().slice(5, 8)).toEqual(["head", "head", "inbox"]);
  ids.push(...(await Promise.all(range(0, 4).map(() => shop.forms[form](LARGE)))));
  const listed = (await shop.waiting()).map(({ id }) => id);
  expect(listed.slice(0, 8)).toEqual(ids.slice(0, 8));
  expect(listed.toSorted()).toEqual(ids.toSorted());
  expect(await shop.orders.get("n")).toBe(12);
});

it("keeps the other jobs of a batch whose transactions fail after their command on the head", async () => {
  using shop = await start();
  const { kv, queue } = shop;
  await queue.addMany(range(0, 100).map(() => ({ data: "x".repeat(100), delay: 60_000 })));
  // Large Maps are evaluated last, in lock order.
  const later = await kv.openKeyspace("later", REFUSING, null);
  await later.command("map", false);
  const commit = (at: number) =>
    kv
      .atomic()
      .command(...queue.addCommand(at))
      .command(later, "map", at % 15 === 14)
      .commit({ id: `order ${at % 50}` });
  await Promise.allSettled(range(0, 60).map(commit));
  const accepted = range(0, 50).filter((at) => at % 15 !== 14);
  expect((await shop.waiting()).map(({ data }) => data)).toEqual(accepted);
  expect(new Set(shop.routes())).toEqual(new Set(["head"]));
});

it("archives jobs before the head is full, without any worker", async () => {
  using shop = await start();
  const [keyspace] = shop.queue.addCommand(0);
  for (const _ of range(0, 5)) await shop.forms.atomic(LARGE);
  await eventually("an archived job", async () => {
    const { entries } = await keyspace.list({ prefix: ["waiting"], limit: 1 });
    return entries.length > 0;
  });
  expect(new Set(shop.routes())).toEqual(new Set(["head"]));
});

it("keeps the order of a node's jobs, and returns to the head under steady load", async () => {
  using shop = await start();
  using _ = stopPolls();
  const other = await openQueue("jobs", { kv: shop.kv });
  const addAll = async (caller: number) => {
    for (const at of range(0, 50)) {
      const options = caller === 0 && at % 25 === 0 ? { id: `custom ${at}` } : {};
      const operation = shop.orders.atomic();
      await operation.enqueue(at % 2 ? other : shop.queue, [caller, at], options).commit();
    }
  };
  await Promise.all(range(0, 8).map(addAll));
  const routes = shop.routes();
  expect(routes).toContain("behind");
  expect(routes).toContain("head");
  const jobs = (await shop.waiting()).map(({ data }) => data as [number, number]);
  for (const caller of range(0, 8))
    expect(jobs.filter(([it]) => it === caller).map(([, at]) => at)).toEqual(range(0, 50));
});

it("repeats the earlier jobs of a batch when the head refuses one", async () => {
  using shop = await start();
  using _ = vi
    .spyOn(TransactionJobs.prototype as never as { addedToHead(): void }, "addedToHead")
    .mockReturnValue();
  const { kv, queue } = shop;
  for (const _ of range(0, 6)) await shop.forms.atomic(LARGE, { delay: 60_000 });
  await shop.forms.atomic(LARGE.slice(300_000), { delay: 60_000 });
  const commit = (at: number) =>
    kv
      .atomic()
      .command(...queue.addCommand([at, "x".repeat(at === 10 ? 400_000 : 10)]))
      .commit();
  const ids = (await Promise.all(range(0, 15).map(commit))).flat();
  expect(shop.routes()).toContain("inbox");
  expect((await shop.waiting()).map(({ id }) => id).sort()).toEqual(ids.sort());
});

it("drops a prepared job that is committed again, even if the first is archived", async () => {
  using shop = await start();
  const { kv, queue } = shop;
  await queue.addMany(range(0, 2).map(() => ({ data: LARGE })));
  const operation = kv.atomic().command(...queue.addCommand("once"));
  const first = await operation.commit();
  await queue.addMany(range(0, 3).map(() => ({ data: LARGE, priority: 1 })));
  await queue.add(LARGE, { priority: 1 });
  await settle(queue);
  const [keyspace] = queue.addCommand(0);
  expect(await keyspace.query(["id", first[0]], "summary" as never)).toBeDefined();
  expect(await operation.commit()).toEqual(first);
  expect((await shop.waiting()).filter(({ data }) => data === "once")).toHaveLength(1);
});

it("goes to the inbox once a failed attempt finds the keys in different groups", async () => {
  using shop = await start();
  using _attempts = vi.spyOn(Coordinator.prototype, "attempt").mockResolvedValueOnce("moved");
  using _groups = vi
    .spyOn(Coordinator.prototype, "areInOneGroup")
    .mockReturnValue(false)
    .mockReturnValueOnce(true);
  const id = await shop.forms.atomic(1);
  expect(shop.routes()).toEqual(["head", "inbox"]);
  expect(await shop.waiting()).toMatchObject([{ id }]);
});

it("goes to the inbox after an attempt has waited long for a key, but not after a short wait", async () => {
  using shop = await start();
  using attempts = vi.spyOn(Coordinator.prototype, "attempt").mockResolvedValueOnce("locked");
  await shop.forms.atomic(1);
  attempts.mockImplementationOnce(() => sleep(550).then(() => "locked"));
  await shop.forms.atomic(2);
  expect(shop.routes()).toEqual(["head", "head", "inbox"]);
});

it("does not hold the head while a callback runs on reserved keys", async () => {
  using shop = await start();
  const { orders, queue } = shop;
  const [reserved, finish] = [newGate(), newGate()];
  let runs = 0;
  const slow = orders.transaction(async (tx) => {
    await tx.increment("n");
    await tx.enqueue(queue, "slow");
    if (++runs <= 2) await orders.increment("n");
    else {
      reserved.open();
      await finish.opened;
    }
  });
  await reserved.opened;
  await orders.atomic().set("other", 1).enqueue(queue, "quick").commit();
  await queue.add("added");
  finish.open();
  await slow;
  expect(runs).toBe(3);
  expect((await shop.waiting()).map(({ data }) => data)).toEqual(["quick", "added", "slow"]);
});
