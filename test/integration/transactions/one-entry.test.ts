/** Transactions whose keys share a Raft group: what they cost, and what could tear them apart. */
import { afterAll, afterEach, beforeAll, describe, expect, it, vi } from "vitest";
import { TransactionRouter } from "../../../ts/calls/transactions/router.ts";
import type { RaftKVError, ValuePerKey } from "../../../ts/index.ts";
import { JointCommits } from "../../../ts/shard/leader/transactions/joint-commits.ts";
import { KeyQueues } from "../../../ts/shard/leader/write/key-queues.ts";
import { TRANSACTION_IDS_KEYSPACE } from "../../../ts/shard/protocol/transaction-record.ts";
import {
  createTestCluster,
  type TestCluster,
  type TestNode,
} from "../../../ts/tools/testing/index.ts";
import { range } from "../node/listing/support.ts";
import { groupOf, settledLeader, waitForGroups } from "../node/sharing/support.ts";
import { coreOf } from "../node/support/internals.ts";
import { failOnUnhandledErrors } from "../node/support/unhandled.ts";
import { eventually } from "../node/support/waiting.ts";
import { Account, PATIENT } from "./bank.ts";

failOnUnhandledErrors();

const NAMES = ["stock", "till", "orders", TRANSACTION_IDS_KEYSPACE];
const sold: unknown[] = [];

const Order: ValuePerKey<{ code: string }, string, string, string, null, string> = {
  command: (_order, _size, _key, code) => [code, 1, { code }, 1],
  query: ({ code }) => [code, 1],
};

async function openShop({ kv }: TestNode) {
  await kv.init();
  const hook = {
    onCommandCommitted: (_before: unknown, _size: number, key: string) => void sold.push(key),
  };
  return {
    kv,
    stock: await kv.openKeyspace("stock", Account),
    till: await kv.openKeyspace("till", Account, hook),
    orders: await kv.openKeyspace("orders", Order, {
      indexes: { code: { fields: ["code"], unique: true } },
    }),
  };
}

type Shop = Awaited<ReturnType<typeof openShop>>;

let cluster: TestCluster;
let leader: TestNode;
let shops: Shop[];
/** A follower's. */
let shop: Shop;

beforeAll(async () => {
  cluster = await createTestCluster({ start: async (node) => void (await openShop(node)) });
  shops = await Promise.all(cluster.nodes.map(openShop));
  for (const [at, own] of shops.entries())
    await own.kv
      .atomic()
      .command(own.stock, "first", { add: 1 })
      .commit({ id: `first ${at}` });
  for (const node of cluster.nodes) await waitForGroups(node, NAMES, 1);
  await cluster.settled();
  leader = await settledLeader(cluster, "stock_0");
  shop = shops[cluster.nodes.findIndex((node) => node !== leader)] as Shop;
});
afterAll(() => cluster.close());
afterEach(() => void vi.restoreAllMocks());

function checkout({ kv, stock, till, orders }: Shop, article: string, order: string, code = order) {
  return kv
    .atomic()
    .command(stock, article, { add: -1 })
    .command(orders, order, code)
    .command(till, order, { add: 5 })
    .commit({ ...PATIENT, id: order });
}

/** The requests that coordinators send and the joint entries that the leader proposes from now on. */
function watchCosts() {
  const send = vi.spyOn(TransactionRouter.prototype, "send");
  const { engine } = coreOf(leader);
  const proposeJoint = vi.spyOn(engine, "proposeJoint");
  return {
    requests: () => send.mock.calls.map(([, { type }]) => type).filter((it) => it !== "probe"),
    entries: () => proposeJoint.mock.calls.map(([shards]) => shards),
  };
}

/** Stops joint entries from being proposed until the returned function is called. */
function holdRounds() {
  const waiting = Promise.withResolvers<() => void>();
  const held = vi.spyOn(KeyQueues.prototype, "awaitsRound").mockImplementation((_, onRound) => {
    waiting.resolve(onRound);
    return true;
  });
  const resume = async () => {
    const onRound = await waiting.promise;
    held.mockRestore();
    onRound();
  };
  return { reached: waiting.promise, resume };
}

const codeOf = (call: Promise<unknown>) =>
  call.then(
    () => "done",
    ({ code }: RaftKVError) => code,
  );

async function expectOneEntry(article: string, order: string): Promise<void> {
  const { engine } = coreOf(leader);
  await shop.stock.command(article, { add: 1 });
  const costs = watchCosts();
  const results = await checkout(shop, article, order);
  expect(results).toEqual([0, order, 5]);
  expect(costs.requests()).toEqual(["decide"]);
  const [shards = [], ...others] = costs.entries();
  expect([shards.length, others]).toEqual([NAMES.length, []]);
  for (const shard of shards) expect(engine.describeTransactions(shard)).toBeNull();
  expect(sold.filter((key) => key === order)).toHaveLength(1);
  expect(await checkout(shop, article, order)).toEqual(results);
  expect(await shop.till.query(order, "balance")).toBe(5);
  vi.restoreAllMocks();
}

it("commits with an id and a unique term in one request and one entry, also after a split", async () => {
  await expectOneEntry("lamp", "before the split");
  await cluster.split("stock");
  for (const node of cluster.nodes) await waitForGroups(node, NAMES, 1);
  await cluster.settled();
  for (const at of range(0, 6)) await expectOneEntry(`lamp ${at}`, `after the split ${at}`);
});

it("applies nothing if a command fails or a unique term is taken", async () => {
  await shop.stock.command("desk", { add: 2 });
  await checkout(shop, "desk", "desk 1", "taken");
  await expect(checkout(shop, "desk", "desk 2", "taken")).rejects.toMatchObject({
    code: "UNIQUE_VIOLATION",
    keyspace: "orders",
    key: "desk 2",
  });
  await expect(checkout(shop, "absent", "desk 2")).rejects.toMatchObject({
    code: "COMMAND_FAILED",
    keyspace: "stock",
    key: "absent",
    step: 0,
  });
  expect(await shop.stock.query("desk", "balance")).toBe(1);
  expect(await shop.till.query("desk 2", "balance")).toBeUndefined();
  expect(await checkout(shop, "desk", "desk 2")).toEqual([0, "desk 2", 5]);
});

it("shares the work of hundreds on one key, of which most are refused", async () => {
  const [callers, available] = [600, 50];
  await shop.stock.command("ticket", { add: available });
  const costs = watchCosts();
  const buy = (at: number) => checkout(shops[at % 3] as Shop, "ticket", `ticket ${at}`);
  const outcomes = await Promise.allSettled(range(0, callers).map(buy));
  const requests = costs.requests();
  expect(requests.filter((type) => type === "prepare" || type === "dryRun")).toEqual([]);
  // One for each node, unless the leader finds a batch too slow and asks for smaller ones.
  expect(requests.filter((type) => type === "decide").length).toBeLessThan(callers / 10);

  const buyers = range(0, callers).filter((at) => outcomes[at]?.status === "fulfilled");
  const left = buyers.map((at) => (outcomes[at] as PromiseFulfilledResult<unknown[]>).value[0]);
  expect(new Set(left)).toEqual(new Set(range(0, available)));
  for (const outcome of outcomes)
    if (outcome.status === "rejected") expect(outcome.reason.code).toBe("COMMAND_FAILED");
  // Each id has its own transaction's results.
  expect((await Promise.all(buyers.map(buy))).map(([count]) => count)).toEqual(left);
  const paid = await Promise.all(
    range(0, callers).map((at) => shop.till.query(`ticket ${at}`, "balance")),
  );
  expect(range(0, callers).filter((at) => paid[at] === 5)).toEqual(buyers);
});

/** Runs one checkout, and the others while its entry is pending. Returns all outcomes and the entries. */
async function behindOne(article: string, others: readonly (() => Promise<unknown>)[]) {
  const [costs, rounds] = [watchCosts(), holdRounds()];
  const arrivals = vi.spyOn(JointCommits.prototype, "handle");
  const calls: Promise<unknown>[] = [checkout(shops[0] as Shop, article, `first ${article}`)];
  await rounds.reached;
  for (const call of others) {
    calls.push(call().catch((error: unknown) => error));
    await eventually("the request", () => arrivals.mock.calls.length >= calls.length);
  }
  await rounds.resume();
  return { outcomes: await Promise.all(calls), entries: costs.entries().length };
}

describe("requests of several processes that wait for one key", () => {
  const buy = (at: number, article: string, code?: string) => () =>
    checkout(shops[at] as Shop, article, `${article} ${at}`, code);

  it("share one entry, and each has its own results", async () => {
    await shop.stock.command("pen", { add: 3 });
    const { outcomes, entries } = await behindOne("pen", [buy(1, "pen"), buy(2, "pen")]);
    const expected = [
      [1, "pen 1", 5],
      [0, "pen 2", 5],
    ];
    expect([outcomes.slice(1), entries]).toEqual([expected, 2]);
    expect([await buy(1, "pen")(), await buy(2, "pen")()]).toEqual(expected);
  });

  it("leave out one that is refused", async () => {
    await shop.stock.command("ink", { add: 2 });
    const { outcomes, entries } = await behindOne("ink", [buy(1, "ink"), buy(2, "ink")]);
    const refusal = { code: "COMMAND_FAILED", keyspace: "stock", key: "ink", step: 0 };
    expect([outcomes.slice(1), entries]).toMatchObject([[[0, "ink 1", 5], refusal], 2]);
    expect(await shop.till.query("ink 2", "balance")).toBeUndefined();
  });

  it("never both take one unique term", async () => {
    await shop.stock.command("cup", { add: 3 });
    const { outcomes } = await behindOne("cup", [buy(1, "cup", "same"), buy(2, "cup", "same")]);
    expect(outcomes.slice(1)).toMatchObject([[1, "same", 5], { code: "UNIQUE_VIOLATION" }]);
    expect(await shop.stock.query("cup", "balance")).toBe(1);
  });
});

it("commits a request once however often it arrives", async () => {
  const { send } = TransactionRouter.prototype;
  vi.spyOn(TransactionRouter.prototype, "send").mockImplementation(async function (
    this: TransactionRouter,
    ...args
  ) {
    if (args[1].type !== "decide") return send.apply(this, args);
    const together = await Promise.all([send.apply(this, args), send.apply(this, args)]);
    const later = await send.apply(this, args);
    expect(together.map(({ type }) => type)).toEqual(["done", "done"]);
    return later;
  });
  const { kv, stock, till } = shop;
  const twice = kv.atomic().command(stock, "twice", { add: 1 }).command(till, "twice", { add: 2 });
  expect(await twice.commit()).toEqual([1, 2]);
  expect([await stock.query("twice", "balance"), await till.query("twice", "balance")]).toEqual([
    1, 2,
  ]);
});

it("runs again if a key expires between its evaluation and its entry", async () => {
  const { kv, stock, till } = shop;
  await stock.command("fruit", { add: 7 });
  await stock.command("fruit", { expireIn: 60_000 });
  const { engine } = coreOf(leader);
  const keyCount = async () =>
    (await leader.kv.shards("stock")).reduce(
      (sum, { name }) => sum + (engine.shardInfo(coreOf(leader).group(name)?.id ?? 0)?.keys ?? 0),
      0,
    );
  const before = await keyCount();
  const rounds = holdRounds();
  const sale = kv.atomic().command(stock, "fruit", { add: 1 }).command(till, "fruit", { add: 1 });
  const results = sale.commit({ timeout: 600_000 });
  await rounds.reached;
  await cluster.advanceTime(61_000);
  await eventually("the expiry scan", async () => (await keyCount()) < before);
  await rounds.resume();
  expect(await results).toEqual([1, 1]);
  expect([await stock.query("fruit", "balance"), await till.query("fruit", "balance")]).toEqual([
    1, 1,
  ]);
});

it("answers no read from one part while the entry is pending", async () => {
  const { kv, stock, till } = shop;
  const rounds = holdRounds();
  const sale = kv
    .atomic()
    .command(stock, "read", { add: 1 })
    .command(till, "read", { add: 1 })
    .commit();
  await rounds.reached;
  const { stock: leadersStock } = await openShop(leader);
  const read = leadersStock.query("read", "balance");
  await rounds.resume();
  expect([await read, await sale]).toEqual([1, [1, 1]]);
});

it("uses two-phase commit for more changes than one shard may take, and for other groups", async () => {
  const { kv, stock, till } = shop;
  const Filled = {
    command: (_value: unknown, _size: number, _key: string, length: number) =>
      [length, 1, "x".repeat(length), length] as const,
    query: (value: string) => [value.length, 1] as const,
  };
  const [left, right] = ["left", "right"];
  for (const node of cluster.nodes)
    for (const name of [left, right]) await node.kv.openKeyspace(name, Filled);
  for (const node of cluster.nodes) await waitForGroups(node, ["stock", left, right], 1);
  leader = await settledLeader(cluster, "stock_0");
  const handle = vi.spyOn(JointCommits.prototype, "handle");
  const costs = watchCosts();
  const length = 3 * 1024 * 1024;
  const large = kv.atomic().command(left, "key", length).command(right, "key", length);
  expect(await large.commit(PATIENT)).toEqual([length, length]);
  expect(await handle.mock.results.at(-1)?.value).toMatchObject({ isApart: true });
  expect(costs.requests()).toContain("prepare");

  await kv.setKeyspacePolicy("till", { maxShards: 1 });
  const sale = () =>
    kv.atomic().command(stock, "apart", { add: 1 }).command(till, "apart", { add: 1 });
  let count = 0;
  while (groupOf(leader, "till") === groupOf(leader, "stock") || !groupOf(leader, "till"))
    expect(await sale().commit(PATIENT)).toEqual([++count, count]);
  expect(await codeOf(sale().command(stock, "absent", { add: -1 }).commit())).toBe(
    "COMMAND_FAILED",
  );
  expect(await sale().commit(PATIENT)).toEqual([++count, count]);
});
