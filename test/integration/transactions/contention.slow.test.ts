/** Transactions that meet on a key finish in a bounded number of attempts, and share them. */
import { setTimeout } from "node:timers/promises";
import { expect, it } from "vitest";
import { openStore, type Transaction, type ValuePerKey } from "../../../ts/index.ts";
import {
  retryFor,
  type TransactionReply,
  type TransactionRequest,
} from "../../../ts/shard/protocol/transaction-messages.ts";
import type { TestNode } from "../../../ts/tools/testing/index.ts";
import { newClient } from "../clients/members.ts";
import { gatewayCoreOf } from "../node/support/internals.ts";
import { failOnUnhandledErrors } from "../node/support/unhandled.ts";
import { collect, eventually } from "../node/support/waiting.ts";
import { openBank, PATIENT, stall, startBank, waitUntilUnlocked } from "./bank.ts";

failOnUnhandledErrors();

type Caller = Pick<TestNode, "kv" | "fleet">;
type Send = (request: TransactionRequest) => Promise<TransactionReply>;

const KEYS = Array.from({ length: 10 }, (_, at) => `account ${at}`);

function times<T>(count: number, call: (at: number) => T): T[] {
  return Array.from({ length: count }, (_, at) => call(at));
}

/** Passes a node's outgoing requests through `wrapper`. */
function intercept(
  node: Caller,
  wrapper: (request: TransactionRequest, send: Send) => Promise<TransactionReply>,
): void {
  const router = gatewayCoreOf(node as TestNode).transactionRouter;
  const send = router.send.bind(router);
  router.send = (group, request, bytes) => wrapper(request, (it) => send(group, it, bytes));
}

/** Records a node's outgoing requests. Each prepare and decision is a step in a log. */
function record(node: Caller): (type: TransactionRequest["type"]) => number {
  const types: string[] = [];
  intercept(node, (request, send) => {
    types.push(request.type);
    return send(request);
  });
  return (type) => types.filter((it) => it === type).length;
}

/** A callback that loses its first two runs to a command, so that the third is in a turn. */
function afterTwoLosses<T>({ kv }: Caller, key: string, inTurn: (tx: Transaction) => Promise<T>) {
  let runs = 0;
  return kv.transaction(async (tx) => {
    await tx.command("bank", key, { add: 1 });
    if (++runs > 2) return inTurn(tx);
    await kv.command("bank", key, { add: 10 });
    return undefined;
  }, PATIENT);
}

it("atomic operations on a hot key share attempts, and each gets its own result", async () => {
  const { node, kv, bank, vault } = await startBank(1);
  const sent = record(node);
  const book = (at: number) =>
    kv
      .atomic()
      .command(bank, `seat ${at}`, { add: at + 1 })
      .command(vault, "sold", { add: 1 })
      .query(vault, "sold", "balance")
      .commit({ ...PATIENT, ...(at % 2 === 0 && { id: `booking ${at}` }) });
  const results = await Promise.all(times(200, book));
  expect(results.map(([seat]) => seat)).toEqual(times(200, (at) => at + 1));
  expect(results.map(([, sold]) => sold)).toEqual(times(200, (at) => at + 1));
  expect(results.every(([, sold, seen]) => sold === seen)).toBe(true);
  expect(sent("decide")).toBeLessThan(20);
  const repeats = await Promise.all(times(20, (at) => book(2 * (at >> 1))));
  expect(repeats).toEqual(times(20, (at) => results[2 * (at >> 1)]));
  expect(await vault.query("sold", "balance")).toBe(200);
});

it("members' transfers among ten hot accounts share attempts", async () => {
  const { cluster, bank } = await startBank(3);
  for (const key of KEYS) await bank.command(key, { add: 1_000 });
  const sent = cluster.nodes.map(record);
  const work = times(96, async (caller) => {
    const { kv } = cluster.nodes[caller % 3]!;
    for (let round = 0; round < 10; round++) {
      const at = caller + 3 * round;
      await kv
        .atomic()
        .command("bank", KEYS[at % 10]!, { add: -1 })
        .command("bank", KEYS[(at + 1 + (caller % 7)) % 10]!, { add: 1 })
        .commit(PATIENT);
    }
  });
  await Promise.all(work);
  for (const count of sent) expect(count("decide")).toBeLessThan(320 / 8);
});

it.each<TransactionReply>([{ type: "elsewhere", leader: 0 }, retryFor("moved")])(
  "a batch that loses a shard ($type) still shares attempts, and those without it go ahead",
  async (refusal) => {
    const { node, kv, bank, vault } = await startBank(1);
    let [isDown, refusals] = [true, 0];
    intercept(node, async (request, send) => {
      const isForVault = "keys" in request && request.keys.some(([key]) => key === "fees");
      if (!isDown || !isForVault) return send(request);
      refusals++;
      return refusal;
    });
    const sent = record(node);
    const sell = (hasFee: boolean) =>
      kv.transaction((tx) => {
        tx.defer(bank, "sold", { add: 1 });
        if (hasFee) tx.defer(vault, "fees", { add: 1 });
      }, PATIENT);
    const withFee = times(100, () => sell(true));
    await Promise.all(times(100, () => sell(false)));
    await eventually("repeated refusals", () => refusals > 8 || undefined);
    isDown = false;
    await Promise.all(withFee);
    expect(await bank.query("sold", "balance")).toBe(200);
    expect(await vault.query("fees", "balance")).toBe(100);
    expect(sent("decide")).toBeLessThan(40);
  },
);

it("atomic operations that lose a shard keep their order, and still share attempts", async () => {
  const { node, kv, bank, vault } = await startBank(1);
  let [isDown, refusals] = [true, 0];
  intercept(node, async (request, send) => {
    const isForVault = "keys" in request && request.keys.some(([key]) => key === "fees");
    if (!isDown || !isForVault) return send(request);
    refusals++;
    return retryFor("moved");
  });
  const sent = record(node);
  const sales = times(200, (at) => {
    const sale = kv.atomic().command(bank, "sold", { add: 1 });
    if (at >= 50 && at % 2 === 0) sale.command(vault, "fees", { add: 1 });
    return sale.commit(PATIENT);
  });
  await Promise.all(sales.slice(0, 50));
  await eventually("repeated refusals", () => refusals > 8 || undefined);
  expect(await bank.query("sold", "balance")).toBe(50);
  isDown = false;
  expect((await Promise.all(sales)).map(([sold]) => sold)).toEqual(times(200, (at) => at + 1));
  expect(sent("decide")).toBeLessThan(40);
});

it("a failing operation leaves no trace in its batch, and the others still share", async () => {
  const { node, kv, bank } = await startBank(1);
  const maps: ValuePerKey<Map<number, string>, string, number[], number, null, number[]> = {
    command: (map = new Map(), _size, _key, keys) => {
      if (map.has(-1)) throw new Error("sees a failed command's change");
      for (const key of keys) map.set(key, "x".repeat(100));
      if (keys.includes(-1)) throw new Error("refused after a change");
      return [map.size, 1, map, 1];
    },
    query: (map) => [[...map.keys()], 1],
  };
  const space = await kv.openKeyspace("maps", maps, null, { maxShards: 1 });
  const sent = record(node);
  for (const [key, size] of Object.entries({ small: 1, chunked: 1_000 })) {
    const existing = times(size, (at) => 100 + at);
    await space.command(key, existing);
    const add = (at: number) =>
      kv
        .atomic()
        .command(bank, key, { add: 1 })
        .command(space, key, at % 10 === 1 ? [at, -1] : [at])
        .commit(PATIENT);
    for (const [at, outcome] of (await Promise.allSettled(times(60, add))).entries()) {
      if (outcome.status === "fulfilled") expect(outcome.value[0] + size).toBe(outcome.value[1]);
      else expect([at % 10, outcome.reason.cause.message]).toEqual([1, "refused after a change"]);
    }
    const added = times(60, (at) => at).filter((at) => at % 10 !== 1);
    expect((await space.query(key, null))?.sort((a, b) => a - b)).toEqual([...added, ...existing]);
    expect(await bank.query(key, "balance")).toBe(added.length);
  }
  expect(sent("decide")).toBeLessThan(20);
});

it.each([
  { where: "on one shard", stock: "vault", orders: "vault", hasId: false },
  { where: "on the home shard", stock: "vault", orders: "bank", hasId: false },
  { where: "on a participant", stock: "bank", orders: "vault", hasId: false },
  { where: "with ids", stock: "bank", orders: "bank", hasId: true },
])("a sell-out $where shares attempts, and serves the first buyers", async (shop) => {
  const { node, kv } = await startBank(1);
  await kv.command(shop.stock, "stock", { add: 150 });
  const sent = record(node);
  const buy = (at: number) =>
    kv
      .atomic()
      .command(shop.orders, `order ${at}`, { add: 1 })
      .command(shop.stock, "stock", { add: -1 })
      .commit({ ...PATIENT, ...(shop.hasId && { id: `order ${at}` }) })
      .then(
        ([, left]) => left,
        ({ code, step, outcome, cause }) => `${code} ${step} ${outcome} ${cause}`,
      );
  const refused = "COMMAND_FAILED 1 not applied RangeError: insufficient funds";
  const expected = times(300, (at) => (at < 150 ? 149 - at : refused));
  expect(await Promise.all(times(300, buy))).toEqual(expected);
  expect(await Promise.all(times(100, (at) => buy(300 + at)))).toEqual(times(100, () => refused));
  const orders = await Promise.all(
    times(400, (at) => kv.query(shop.orders, `order ${at}`, "balance")),
  );
  expect(orders).toEqual(times(400, (at) => (at < 150 ? 1 : undefined)));
  expect(sent("decide")).toBeLessThan(30);
  expect(sent("prepare")).toBeLessThan(100);
});

it.each([
  { where: "one shard", name: "vault", members: "listed" },
  { where: "four shards", name: "bank", members: "listed" },
  { where: "four shards", name: "bank", members: "unlisted" },
])(
  "overdrafts on $where with $members members are refused as if each transfer ran alone",
  async ({ name, members }) => {
    const { node, kv } = await startBank(1);
    // A client of 0.5.0 omits the field while the fleet lists a member of 0.4.0 that is down.
    if (members === "unlisted")
      intercept(node, (request, send) => send({ ...request, members: undefined } as never));
    const balances = KEYS.map(() => 5);
    for (const key of KEYS) await kv.command(name, key, { add: 5 });
    const transfers = times(members === "unlisted" ? 40 : 300, (at) => {
      const [from, amount] = [(at * at + 3 * at + (at >> 3)) % 10, 1 + ((at * 5) % 7)];
      const to = (from + 1 + (at % 9)) % 10;
      const isCovered = balances[from]! >= amount;
      balances[to]! += isCovered ? amount : 0;
      balances[from]! -= isCovered ? amount : 0;
      const expected = isCovered && [balances[to], balances[from]];
      const transfer = kv
        .atomic()
        .command(name, KEYS[to]!, { add: amount })
        .command(name, KEYS[from]!, { add: -amount });
      const outcome = transfer
        .commit(PATIENT)
        .catch(({ code }) => code !== "COMMAND_FAILED" && code);
      return { expected, outcome };
    });
    const expected = transfers.map((it) => it.expected);
    expect(expected.filter((it) => it === false).length).toBeGreaterThan(5);
    expect(await Promise.all(transfers.map(({ outcome }) => outcome))).toEqual(expected);
    expect(await Promise.all(KEYS.map((key) => kv.query(name, key, "balance")))).toEqual(balances);
  },
);

it("members that sell the same stock sell each unit once, and share attempts", async () => {
  const { cluster, bank, vault } = await startBank(3);
  await vault.command("stock", { add: 200 });
  const sent = cluster.nodes.map(record);
  const buy = (at: number) =>
    cluster.nodes[at % 3]!.kv.atomic()
      .command("bank", `order ${at}`, { add: 1 })
      .command("vault", "stock", { add: -1 })
      .commit(PATIENT);
  const outcomes = await Promise.allSettled(times(450, buy));
  const left = outcomes.flatMap((it) => (it.status === "fulfilled" ? [it.value[1] as number] : []));
  expect(left.sort((a, b) => a - b)).toEqual(times(200, (at) => at));
  expect(await collect(bank.keys())).toHaveLength(200);
  for (const count of sent) expect(count("decide")).toBeLessThan(30);
});

it("a refusal after a change to a large Map leaves no trace", async () => {
  const { kv } = await startBank(1);
  const seats: ValuePerKey<Map<number, string>, string, number[], number, null, number> = {
    command: (map = new Map(), _size, _key, taken) => {
      for (const seat of taken) {
        if (map.has(seat)) throw new Error("taken");
        map.set(seat, "x".repeat(100));
      }
      return [map.size, 1, map, 1];
    },
    query: (map) => [map.size, 1],
  };
  const halls = await kv.openKeyspace("halls", seats, null, { maxShards: 1 });
  await halls.command(
    "hall",
    times(1_000, (at) => at),
  );
  const book = (at: number) =>
    kv
      .atomic()
      .command(halls, "hall", [2_000 + at])
      .command(halls, "hall", [3_000 + at, at % 2 === 0 ? 4_000 + at : 0])
      .commit(PATIENT)
      .then(
        ([, size]) => size,
        () => "taken",
      );
  const expected = times(20, (at) => (at % 2 === 0 ? 1_003 + 1.5 * at : "taken"));
  expect(await Promise.all(times(20, book))).toEqual(expected);
  await expect(kv.atomic().command(halls, "hall", [5_000, 0]).commit()).rejects.toThrow("taken");
  expect(await halls.query("hall", null)).toBe(1_030);
});

it("a large Map survives a refused transaction that has replaced or deleted it", async () => {
  const { cluster, node, kv } = await startBank(1);
  type Change = number[] | "copy" | "delete" | "throw";
  const maps: ValuePerKey<Map<number, string>, string, Change, null, null, number[]> = {
    command: (map = new Map(), _size, _key, change) => {
      if (change === "throw") throw new Error("refused");
      if (change === "delete") return [null, 1, undefined, 0];
      if (change === "copy") return [null, 1, new Map(map).set(-1, ""), 1];
      for (const key of change) if (!map.delete(key)) map.set(key, "x".repeat(100));
      return [null, 1, map, 1];
    },
    query: (map) => [[...map.keys()], 1],
  };
  const space = await kv.openKeyspace("maps", maps, null, { maxShards: 1 });
  const existing = times(1_000, (at) => at);
  await space.command("map", existing);
  const change = (at: number) => {
    const operation = kv.atomic().command(space, "map", [at, 2_000 + at]);
    if (at % 3 > 0) operation.command(space, "map", at % 3 === 1 ? "copy" : "delete");
    if (at % 3 > 0) operation.command(space, "map", [-2]).command(space, "map", "throw");
    return operation.commit(PATIENT);
  };
  await Promise.allSettled(times(30, change));
  const kept = existing.filter((at) => at >= 30 || at % 3 > 0);
  const expected = [...kept, ...times(10, (at) => 2_000 + 3 * at)];
  expect(await space.query("map", null)).toEqual(expected);
  await cluster.restart(node);
  await node.kv.openKeyspace("maps", maps, null, { maxShards: 1 });
  expect(await node.kv.query("maps", "map", null, PATIENT)).toEqual(expected);
});

it("the only durable shard decides, although it refuses transactions", async () => {
  const { node, kv, bank } = await startBank(1, { durability: "buffered" });
  const stock = await openBank(node, "stock", { durability: "fsync" });
  await stock.command("stock", { add: 20 });
  const deciding = new Set<unknown>();
  intercept(node, (request, send) => {
    if (request.type === "decide") for (const [key] of request.keys) deciding.add(key);
    return send(request);
  });
  const buy = (at: number) =>
    kv
      .atomic()
      .command(bank, `order ${at}`, { add: 1 })
      .command(stock, "stock", { add: -1 })
      .commit(PATIENT);
  await Promise.allSettled(times(60, buy));
  expect([...deciding]).toEqual(["stock"]);
  expect(await collect(bank.keys())).toHaveLength(20);
});

it("a batch validates the reads of a transaction whose deferred command it refuses", async () => {
  const { node, kv, bank, vault } = await startBank(1);
  await vault.command("funds", { add: 30 });
  for (const at of times(20, (it) => it)) await bank.command(`price ${at}`, { add: 100 });
  // The prices fall after they were read, so that no refusal may stand.
  let onRead = () => {};
  const read = new Promise<void>((resolve) => {
    onRead = resolve;
  });
  const lowered = read.then(() =>
    Promise.all(times(20, (at) => bank.command(`price ${at}`, { add: -99 }, PATIENT))),
  );
  let reads = 0;
  const pay = (at: number) =>
    node.kv.transaction(async (tx) => {
      tx.defer(vault, "funds", { add: -(await tx.query(bank, `price ${at}`, "balance"))! });
      if (++reads === 20) onRead();
      await lowered;
    }, PATIENT);
  await Promise.all(times(20, pay));
  expect(await kv.query("vault", "funds", "balance")).toBe(10);
});

it("a transaction that is aborted while its batch prepares is not applied", async () => {
  const { node, kv, bank, vault } = await startBank(1);
  const controller = new AbortController();
  intercept(node, (request, send) => {
    if (request.type === "prepare" && request.isShared) controller.abort();
    return send(request);
  });
  const deposit = (amount: number, signal?: AbortSignal) =>
    kv
      .atomic()
      .command(bank, "a", { add: amount })
      .command(vault, "b", { add: amount })
      .commit({ ...PATIENT, signal });
  const others = Promise.all([deposit(1), deposit(1)]);
  await expect(deposit(100, controller.signal)).rejects.toMatchObject({
    code: "ABORTED",
    outcome: "not applied",
  });
  await others;
  expect([await bank.query("a", "balance"), await vault.query("b", "balance")]).toEqual([2, 2]);
});

it("interactive transactions on a hot key take turns and commit together", async () => {
  const { cluster } = await startBank(1);
  const client = await newClient(cluster.nodes.map(({ address }) => address));
  const [bank, vault] = [await openBank(client), await openBank(client, "vault")];
  const sent = record(client);
  const runs = times(100, () => 0);
  const book = (at: number) =>
    client.kv.transaction(async (tx) => {
      runs[at]!++;
      const number = await tx.command(vault, "sold", { add: 1 });
      await tx.command(bank, `ticket ${number}`, { add: 1 });
      if (at % 10 === 0) throw new Error("declined");
      return number;
    }, PATIENT);
  const outcomes = await Promise.allSettled(times(100, book));
  const numbers = outcomes.flatMap((it) => (it.status === "fulfilled" ? [it.value] : []));
  expect(numbers.sort((a, b) => a - b)).toEqual(times(90, (at) => at + 1));
  expect(await collect(bank.keys())).toHaveLength(90);
  expect(Math.max(...runs)).toBeLessThanOrEqual(6);
  expect(sent("decide")).toBeLessThan(30);
});

it("a transaction that leaves a turn does not undo those before it", async () => {
  const { node, kv, bank } = await startBank(1);
  const runs = times(40, () => 0);
  const controllers = runs.map(() => new AbortController());
  const inTurn: number[] = [];
  let runsBefore: number[] | undefined;
  const sell = (at: number) =>
    kv.transaction(
      async (tx) => {
        runs[at]!++;
        await tx.command(bank, "sold", { add: 1 });
        if (runs[at] === 1 || inTurn.push(at) !== 20) return;
        // The previous callback has returned, and waits for the turn's commit.
        runsBefore = inTurn.slice(10, 18).map((it) => runs[it]!);
        controllers[inTurn[18]!]!.abort();
      },
      { ...PATIENT, signal: controllers[at]!.signal },
    );
  const sent = record(node);
  const outcomes = await Promise.allSettled(times(40, sell));
  const sold = outcomes.filter(({ status }) => status === "fulfilled").length;
  expect(await bank.query("sold", "balance")).toBe(sold);
  expect(inTurn.slice(10, 18).map((it) => runs[it])).toEqual(runsBefore);
  expect(sent("decide")).toBeLessThan(15);
});

it("a turn outlasts a leader's move, so that no callback runs in vain", async () => {
  const { node, kv, bank } = await startBank(1);
  let [refusals, runs] = [1, 0];
  intercept(node, async (request, send) =>
    request.type === "reserve" && refusals-- > 0 ? retryFor("moved") : send(request),
  );
  await kv.transaction(async (tx) => {
    runs++;
    await tx.command(bank, "a", { add: 1 });
    if (refusals >= 0) await bank.command("a", { add: 10 });
  }, PATIENT);
  expect(runs).toBe(3);
});

it("a callback that has waited for a key in vain runs next in a turn", async () => {
  const { node, kv, bank } = await startBank(1);
  intercept(node, async (request, send) =>
    request.type === "dryRun" && request.turn === undefined ? retryFor("locked") : send(request),
  );
  let runs = 0;
  await kv.transaction((tx) => tx.command(bank, "a", { add: ++runs }), PATIENT);
  expect(await bank.query("a", "balance")).toBe(2);
});

it("a transaction beside busy writers commits in its third run", async () => {
  const { cluster, node, bank, vault } = await startBank(2);
  let [isDone, hits, runs] = [false, 0, 0];
  const writers = cluster.nodes.map(async ({ kv }) => {
    for (; !isDone; hits++) await kv.command("bank", "hits", { add: 1 }, PATIENT);
  });
  await node.kv.transaction(async (tx) => {
    const seen = (await tx.query(bank, "hits", "balance")) ?? 0;
    if (++runs <= 2) await bank.command("hits", { add: 1 }).then(() => hits++);
    await tx.command(vault, "total", { add: seen });
    await tx.command(bank, "hits", { add: -seen });
  }, PATIENT);
  isDone = true;
  await Promise.all(writers);
  expect(runs).toBe(3);
  const counts = [await bank.query("hits", "balance"), await vault.query("total", "balance")];
  expect(counts[0]! + counts[1]!).toBe(hits);
});

it("a turn lets queries through, and ends although its callback hangs", async () => {
  const { node, bank } = await startBank(1);
  const seen: unknown[] = [];
  await afterTwoLosses(node, "a", async () => {
    if (seen.length > 0) return;
    seen.push(await bank.query("a", "balance"));
    seen.push(await bank.command("a", { add: 100 }, PATIENT));
  });
  expect([...seen, await bank.query("a", "balance")]).toEqual([20, 120, 121]);
});

it("the reservation of a coordinator that has vanished expires", async () => {
  const { node, bank } = await startBank(1);
  let isGone = false;
  intercept(node, async (request, send) => (isGone ? { type: "unknown" } : send(request)));
  await afterTwoLosses(node, "a", async () => {
    if ((await bank.query("a", "balance")) !== 20) return;
    isGone = true;
    await bank.command("a", { add: 100 }, PATIENT);
    isGone = false;
  });
  expect(await bank.query("a", "balance")).toBe(121);
});

it("members take turns on ten hot accounts", async () => {
  const { cluster, bank } = await startBank(3);
  for (const key of KEYS) await bank.command(key, { add: 1_000 });
  const counts = times(12, () => 0);
  let runsMax = 0;
  const work = counts.map(async (_, caller) => {
    const { kv } = cluster.nodes[caller % 3]!;
    for (let at = caller; Math.min(...counts) < 5; at += 3, counts[caller]!++) {
      const [from, to] = [KEYS[at % 10]!, KEYS[(at + 1 + (caller % 9)) % 10]!];
      let runs = 0;
      await kv.transaction(async (tx) => {
        runsMax = Math.max(runsMax, ++runs);
        await tx.command("bank", from, { add: -1 });
        await tx.command("bank", to, { add: 1 });
      }, PATIENT);
    }
  });
  await Promise.all(work);
  expect(runsMax).toBeLessThanOrEqual(6);
  const balances = await Promise.all(KEYS.map((key) => bank.query(key, "balance")));
  expect(balances.reduce((sum: number, it) => sum + it!, 0)).toBe(10_000);
});

it("slow coordinators that make progress keep their keys and their place in the queue", async () => {
  const { cluster, bank } = await startBank(2);
  const keys = times(40, (at) => `key ${at}`);
  const attempts = cluster.nodes.map((node) => {
    const requests = new Set<number>();
    intercept(node, async (request, send) => {
      if (request.type === "prepare") requests.add(request.request);
      // The first attempts meet. Four shards then take longer than any lease or wait on a leader.
      if (request.type === "prepare" && requests.size === 1) return retryFor("locked");
      const reply = await send(request);
      if (request.type === "reserve" && reply.type === "done") await setTimeout(450);
      return reply;
    });
    return requests;
  });
  const commits = cluster.nodes.map(({ kv }) => {
    const operation = kv.atomic();
    for (const key of keys) operation.command("bank", key, { add: 1 });
    return operation.commit(PATIENT);
  });
  await Promise.all(commits);
  expect(attempts.map(({ size }) => size)).toEqual([2, 2]);
  expect(await bank.query("key 0", "balance")).toBe(2);
  await waitUntilUnlocked(cluster);
});

it("recovery does not abort an attempt whose decision is queued for its keys", async () => {
  const { node, kv, vault } = await startBank(1);
  const router = gatewayCoreOf(node).transactionRouter;
  const replies: unknown[] = [];
  intercept(node, async (request, send) => {
    if (request.type !== "decide" || replies.length > 0) return send(request);
    await send({ type: "reserve", turn: 2 ** 40, keys: [["b", []]] });
    const decided = send(request);
    const attempt = [router.self.node, router.self.incarnation, request.request] as const;
    replies.push(await send({ type: "recover", attempt, home: request.home }));
    await send({ type: "release", request: 2 ** 40 });
    replies.push(await decided);
    return decided;
  });
  await kv
    .atomic()
    .command("bank", "a", { add: 1 })
    .command(vault, "b", { add: 1 })
    .commit(PATIENT);
  expect(replies).toMatchObject([{ type: "retry" }, { type: "done" }]);
});

it("a deferred command never conflicts, runs last, and can fail the transaction", async () => {
  const { kv, bank, vault } = await startBank(1);
  let runs = 0;
  const book = (at: number) =>
    kv.transaction(async (tx) => {
      runs++;
      tx.defer(vault, "left", { add: -1 });
      await tx.command(bank, `seat ${at}`, { add: 1 });
    }, PATIENT);
  await vault.command("left", { add: 90 });
  const outcomes = await Promise.allSettled(times(100, book));
  const codes = outcomes.flatMap((it) => (it.status === "rejected" ? [it.reason.code] : []));
  expect([runs, codes]).toEqual([100, times(10, () => "COMMAND_FAILED")]);
  expect(await collect(bank.keys())).toHaveLength(90);
  const seen = await kv.transaction(async (tx) => {
    tx.defer(vault, "left", { add: -1 });
    return tx.command(vault, "left", { add: 5 });
  });
  expect([seen, await vault.query("left", "balance")]).toEqual([5, 4]);
  await expect(kv.transaction((tx) => tx.defer("missing", "a", null))).rejects.toMatchObject({
    code: "NO_SUCH_KEYSPACE",
  });
});

it("a deferred command's failure counts only if the callback's reads were current", async () => {
  const { kv, bank, vault } = await startBank(1);
  await vault.command("price", { add: 9 });
  await bank.command("a", { add: 5 });
  const pay = (onRead: () => Promise<unknown>) =>
    kv.transaction(async (tx) => {
      tx.defer(bank, "a", { add: -(await tx.query(vault, "price", "balance"))! });
      await onRead();
    }, PATIENT);
  const discounts = [-6];
  await pay(() => vault.command("price", { add: discounts.pop() ?? 0 }));
  expect(await bank.query("a", "balance")).toBe(2);
  let isDone = false;
  const inflation = (async () => {
    while (!isDone) await vault.command("price", { add: 1 }, PATIENT);
  })();
  await expect(pay(() => setTimeout(50))).rejects.toMatchObject({ code: "COMMAND_FAILED" });
  isDone = true;
  await inflation;
});

it("a store's transaction defers writes", async () => {
  const { kv } = await startBank(1);
  const store = await openStore({ kv });
  await store.set("draft", 1);
  let runs = 0;
  const sell = (at: number) =>
    store.transaction(async (tx) => {
      runs++;
      await tx.set(["seat", at], "sold");
      tx.defer.increment("sold", 1, { max: 20 });
      tx.defer.set("state", "selling");
      tx.defer.delete("draft");
    }, PATIENT);
  await Promise.all(times(20, sell));
  await expect(sell(20)).rejects.toMatchObject({ code: "COMMAND_FAILED" });
  const values = await store.getMany(["sold", "state", "draft", ["seat", 20]]);
  expect([runs, ...values]).toEqual([21, 20, "selling", undefined, undefined]);
  await expect(store.transaction((tx) => tx.defer.increment("sold", NaN))).rejects.toMatchObject({
    code: "INVALID_OPTION",
  });
});

it("a batch that is stuck does not hold up later transactions on its other keys", async () => {
  const { node, kv, bank } = await startBank(1);
  const prepare = stall(node, "prepare");
  const committed = kv.transaction((tx) => {
    tx.defer(bank, "a", { add: 1 });
    tx.defer("vault", "b", { add: 1 });
  }, PATIENT);
  await prepare.reached;
  expect(await kv.atomic().command("vault", "b", { add: 1 }).commit(PATIENT)).toEqual([1]);
  prepare.resume();
  await committed;
  expect([await bank.query("a", "balance"), await kv.query("vault", "b", "balance")]).toEqual([
    1, 2,
  ]);
});
