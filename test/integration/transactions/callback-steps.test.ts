/** Where the steps of a callback run, and that a stale replica or other code changes no outcome. */
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from "vitest";
import {
  defineModel,
  openStore,
  type RaftKVClient,
  type RaftKVFunctions,
  type Transaction,
} from "../../../ts/index.ts";
import { NodeTransactionHost } from "../../../ts/node/api/transaction-host.ts";
import { openQueue } from "../../../ts/parts/index.ts";
import { TermChecks } from "../../../ts/shard/module/term-checks.ts";
import {
  createTestCluster,
  type TestCluster,
  type TestNode,
} from "../../../ts/tools/testing/index.ts";
import { newClient } from "../clients/members.ts";
import { gatewayCoreOf } from "../node/support/internals.ts";
import { failOnUnhandledErrors } from "../node/support/unhandled.ts";
import { eventually } from "../node/support/waiting.ts";
import { PATIENT } from "./bank.ts";

failOnUnhandledErrors();

const Stock = defineModel({
  initial: (_article: string) => ({ left: 0, at: 0 }),
  commands: {
    add(stock, count: number) {
      if (stock.left + count < 0) throw new Error("sold out");
      stock.left += count;
      return stock.left;
    },
    stamp(stock, _: null, context) {
      stock.at = context.now;
    },
  },
  queries: { left: (stock) => stock.left, age: (stock, _: null, { now }) => now - stock.at },
});

async function open({ kv }: { kv: RaftKVFunctions }) {
  const stock = await kv.openKeyspace("stock", Stock);
  const orders = await openStore({ kv, name: "orders", indexes: { user: ["user"] } });
  const mails = await openQueue<string>("mails", { kv });
  return { kv, stock, orders, mails };
}

let cluster: TestCluster;
let leader: TestNode;
let follower: TestNode;
let articles = 0;

beforeAll(async () => {
  // No election may interrupt a test that cuts a follower off for a moment.
  const options = { electionTimeout: 5_000 };
  cluster = await createTestCluster({ nodes: 3, start: open, options, timeout: 60_000 });
  await cluster.nodes[0]!.kv.transaction(() => 1, { id: "first", ...PATIENT });
  await cluster.settled();
  leader = await cluster.leaderOf("stock_0");
  follower = cluster.nodes.find((node) => node !== leader)!;
}, 120_000);
afterAll(() => cluster.close());

/** Creates an article that all replicas have. */
async function newArticle(left: number, keyspace = "stock"): Promise<string> {
  const article = `article ${articles++}`;
  expect(await leader.kv.command(keyspace, article, { add: left }, PATIENT)).toBe(left);
  for (const { kv } of cluster.nodes) {
    const read = () => kv.query(keyspace, article, "left", { consistency: "stale" });
    await eventually("the replica's value", async () => (await read()) === left);
  }
  return article;
}

/** Runs a transaction, and counts its runs and the requests that precede or replace its commit. */
async function count<T>(
  caller: TestNode | RaftKVClient,
  callback: (tx: Transaction) => T | Promise<T>,
  id?: string,
) {
  const send = vi.spyOn(gatewayCoreOf(caller).transactionRouter, "send");
  const findId = vi.spyOn(NodeTransactionHost.prototype, "findId");
  let runs = 0;
  const run = (tx: Transaction) => {
    runs++;
    return callback(tx);
  };
  const result = await caller.kv.transaction(run, { id, ...PATIENT }).catch((error) => error);
  const dryRuns = send.mock.calls.filter(([, { type }]) => type === "dryRun").length;
  const lookups = findId.mock.calls.length;
  send.mockRestore();
  findId.mockRestore();
  return { result, runs, requests: dryRuns + lookups };
}

/** Keeps the follower's replica behind a write until a callback's first run has read it. */
async function afterMissedWrite<T>(write: () => Promise<unknown>, read: (tx: Transaction) => T) {
  const others = cluster.nodes.filter((node) => node !== follower);
  await cluster.partition([follower], others);
  onTestFinished(() => cluster.heal());
  await write();
  const seen: unknown[] = [];
  const { result } = await count(follower, async (tx) => {
    try {
      seen.push(await read(tx));
      return seen.at(-1);
    } finally {
      await cluster.heal();
    }
  });
  return { result, seen };
}

it("a checkout needs no request before its commit on a follower, and one on a client", async () => {
  const client = await newClient(cluster.nodes.map(({ address }) => address));
  let jobs = 0;
  for (const [caller, requests] of [
    [follower, 0],
    [client, 1],
  ] as const) {
    const { stock, orders, mails } = await open(caller);
    const article = await newArticle(5);
    const checkout = async (tx: Transaction) => {
      const left = await tx.at(stock, article).add(-1);
      const order = { user: "ada", left };
      const isSet = await orders.in(tx).set(article, order);
      await orders.in(tx).enqueue(mails, article);
      order.user = "changed later";
      return [isSet, await orders.in(tx).get(article)];
    };
    const result = [true, { user: "ada", left: 4 }];
    expect(await count(caller, checkout, article)).toEqual({ result, runs: 1, requests });
    expect((await count(caller, checkout, article)).result).toEqual(result);
    expect([await stock.at(article).left(), await orders.get(article)]).toEqual([4, result[1]]);
    expect(await mails.counts()).toMatchObject({ waiting: ++jobs });
  }
});

it("a follower continues from its own writes, also from a set that was only noted", async () => {
  const { stock, orders } = await open(follower);
  const article = await newArticle(5);
  const counted = await count(follower, async (tx) => {
    const [own, store] = [tx.at(stock, article), orders.in(tx)];
    const calls = [own.add(1), own.add(1), own.left(), store.set(article, 1)];
    return Promise.all([...calls, store.increment(article), store.set(article, 7)]);
  });
  expect(counted).toMatchObject({ result: [6, 7, 7, true, 2, true], runs: 1 });
  expect([await stock.at(article).left(), await orders.get(article)]).toEqual([7, 7]);
});

it("the leader runs the steps that read the clock or fail", async () => {
  const { stock } = await open(follower);
  const steps: ((tx: Transaction, article: string) => Promise<unknown>)[] = [
    (tx, article) => tx.at(stock, article).stamp(null),
    (tx, article) => tx.at(stock, article).age(null),
    (tx, article) => tx.at(stock, article).add(-2),
  ];
  for (const step of steps) {
    const article = await newArticle(1);
    const counted = await count(follower, async (tx) => {
      await step(tx, article).catch(() => undefined);
      await tx.at(stock, `${article} too`).add(1);
    });
    expect(counted).toEqual({ result: undefined, runs: 1, requests: 1 });
  }
});

it("a stale replica decides no result, error or write", async () => {
  const { stock } = await open(follower);
  const left = (article: string) => (tx: Transaction) => tx.at(stock, article).left();
  const add = (article: string) => () => leader.kv.command("stock", article, { add: 1 }, PATIENT);
  const [read, thrown, written] = [await newArticle(1), await newArticle(1), await newArticle(1)];
  expect(await afterMissedWrite(add(read), left(read))).toEqual({ result: 2, seen: [1, 2] });
  await newArticle(1);
  expect(await afterMissedWrite(add("new"), left("new"))).toEqual({
    result: 1,
    seen: [undefined, 1],
  });
  await newArticle(1);
  const check = async (tx: Transaction) => {
    throw await left(thrown)(tx);
  };
  expect((await afterMissedWrite(add(thrown), check)).result).toBe(2);
  await newArticle(1);
  const take = (tx: Transaction) => tx.at(stock, written).add(-1);
  expect(await afterMissedWrite(add(written), take)).toEqual({ result: 1, seen: [0, 1] });
  expect(await stock.at(written).left()).toBe(1);
});

it("a follower's consecutive transactions on a key do not lose to each other", async () => {
  const { stock } = await open(follower);
  const article = await newArticle(20);
  for (let result = 19; result >= 0; result--) {
    const counted = await count(follower, (tx) => tx.at(stock, article).add(-1));
    expect(counted).toMatchObject({ result, runs: 1 });
  }
});

it("only the leader's code takes effect, and a follower with other code stops trying", async () => {
  const release = (factor: number) =>
    defineModel({
      initial: (_article: string) => ({ left: 0 }),
      commands: { add: (stock, count: number) => (stock.left += factor * count) },
      queries: { left: (stock) => stock.left },
      version: factor,
    });
  for (const { kv } of cluster.nodes) await kv.openKeyspace("released", release(1));
  await cluster.settled();
  const leading = await cluster.leaderOf("released_0");
  const other = cluster.nodes.find((node) => node !== leading)!;
  const add = async () => {
    const article = await newArticle(1, "released");
    return count(other, (tx) => tx.command("released", article, { add: 1 }));
  };
  await other.kv.bindKeyspace("released", release(10));
  expect(await add()).toEqual({ result: 2, runs: 2, requests: 1 });
  expect(await add()).toEqual({ result: 2, runs: 1, requests: 1 });
  await other.kv.bindKeyspace("released", release(1));
  expect(await add()).toEqual({ result: 2, runs: 1, requests: 0 });
});

it("the leader's hook gets the commands that a follower ran, and every query", async () => {
  const events: unknown[] = [];
  const hook = {
    onCommandCommitted: (...[, , , arg, ret]: unknown[]) => void events.push([arg, ret]),
    onQueryAnswered: (...[, , key]: unknown[]) => void events.push(key),
  };
  for (const { kv } of cluster.nodes) await kv.openKeyspace("hooked", Stock, hook);
  await cluster.settled();
  const leading = await cluster.leaderOf("hooked_0");
  const other = cluster.nodes.find((node) => node !== leading)!;
  const [read, written] = [await newArticle(1, "hooked"), await newArticle(1, "hooked")];
  events.length = 0;
  const counted = await count(other, async (tx) => {
    await tx.query("hooked", read, "left");
    await tx.command("hooked", written, { add: 2 });
    await tx.command("hooked", written, { add: 3 });
  });
  expect(counted).toMatchObject({ runs: 1, requests: 1 });
  await eventually("the events", () => events.length === 3);
  expect(events).toEqual([read, [{ add: 2 }, 3], [{ add: 3 }, 6]]);
});

it("a set that an index refuses throws at its step, even if the caller misses that", async () => {
  const { orders } = await open(follower);
  const set = (tx: Transaction) =>
    orders
      .in(tx)
      .set("refused", { user: {} })
      .catch((error) => error.code);
  expect(await count(follower, set)).toMatchObject({ result: "INVALID_TERM", runs: 1 });
  const client = await newClient(cluster.nodes.map(({ address }) => address));
  const remote = await open(client);
  for (const reads of [false, true]) {
    // As if the caller's directory did not have the index yet.
    const check = vi.spyOn(TermChecks.prototype, "check").mockReturnValueOnce(null);
    const counted = await count(client, async (tx) => {
      const store = remote.orders.in(tx);
      const code = await store.set("refused", { user: {} }).catch((error) => error.code);
      if (reads) await store.ttl("refused");
      return code;
    });
    check.mockRestore();
    expect(counted).toMatchObject({ result: "INVALID_TERM", runs: 2 });
  }
  expect(await orders.get("refused")).toBeUndefined();
});

it("overwritten values do not count towards a transaction's size", async () => {
  const { kv, orders } = await open(follower);
  await kv.transaction(async (tx) => {
    for (const letter of "abcdef") await orders.in(tx).set("large", letter.repeat(1_000_000));
  }, PATIENT);
  expect(await orders.get("large")).toBe("f".repeat(1_000_000));
});

it("a callback that loops over steps without a request still times out", async () => {
  const { kv, orders } = await open(follower);
  const loop = async (tx: Transaction) => {
    await orders.in(tx).set("loop", 1);
    for (;;) await orders.in(tx).get("loop");
  };
  await expect(kv.transaction(loop, { timeout: 100 })).rejects.toMatchObject({ code: "TIMEOUT" });
});
