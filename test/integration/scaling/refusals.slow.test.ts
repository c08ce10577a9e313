/**
 * Refused transactions cost their batch no more than committed ones. An attempt sends each of its
 * shards one step to log, so attempts and dry runs stand for log entries and RPCs. The bounds hold
 * however the calls are divided into batches.
 */
import { afterEach, beforeAll, expect, test, vi } from "vitest";
import { BatchCommit } from "../../../ts/calls/transactions/batch-commit.ts";
import { Coordinator } from "../../../ts/calls/transactions/coordinator.ts";
import { openStore, type ValuePerKey } from "../../../ts/index.ts";
import { allKvs, type Kv, pinLeaders, useCluster } from "./harness.ts";

useCluster();
afterEach(() => void vi.restoreAllMocks());

const CALLERS = 60;
const WAVES = 3;
const PATIENT = { timeout: 60_000 };

/** What transactions cost beyond one attempt each, in which each command runs once. */
interface Excess {
  /** The attempts that repeat an earlier one of their batch. */
  readonly repeats: number;
  /** The most transactions in such an attempt. */
  readonly largestRepeat: number;
  /** The most repetitions, and the most dry runs, that a transaction took part in. */
  readonly repeatsEach: number;
  readonly dryRunsEach: number;
  /** The runs of a command beyond its transaction's attempts and dry runs. */
  readonly reruns: number;
  /** The transactions that had to leave their batch. */
  readonly retries: number;
}

const NONE: Excess = {
  repeats: 0,
  largestRepeat: 0,
  repeatsEach: 0,
  dryRunsEach: 0,
  reruns: 0,
  retries: 0,
};

/** How often each caller's command has run on each key. */
const runs = new Map<string, number>();

type Change = readonly [caller: number, amount: number];

const counters: ValuePerKey<number, string, Change, number, null, number> = {
  command(count = 0, _size, key, [caller, amount]) {
    runs.set(`${caller} ${key}`, (runs.get(`${caller} ${key}`) ?? 0) + 1);
    if (count + amount < 0) throw new Error("sold out");
    return [count + amount, 1, count + amount, 8];
  },
  query: (count) => [count, 1],
};

const halls: ValuePerKey<Map<number, string>, string, number[], number, null, number> = {
  command(seats = new Map(), _size, _key, wanted) {
    for (const seat of wanted) {
      if (seats.has(seat)) throw new Error("taken");
      seats.set(seat, "x".repeat(100));
    }
    return [seats.size, 1, seats, 1];
  },
  query: (seats) => [seats.size, 1],
};

let kv: Kv;
let lastRound = 0;

beforeAll(async () => {
  const [one, four] = [{ maxShards: 1 }, { minShards: 4, maxShards: 4 }];
  // Among keyspaces of equal durability, this is the lock order.
  for (const it of allKvs()) {
    await it.openKeyspace("first", counters, null, one);
    await it.openKeyspace("spread", counters, null, four);
    await it.openKeyspace("last", counters, null, one);
    await it.openKeyspace("durable", counters, null, one, { durability: "fsync" });
    await it.openKeyspace("halls", halls, null, one);
  }
  await pinLeaders("spread");
  kv = allKvs().at(-1)!;
});

/** `work` may return a number of retries that it has counted itself. */
async function excessOf(work: () => Promise<unknown>): Promise<Excess> {
  const [attempt, rehearse, backOff] = (["attempt", "rehearse", "backOff"] as const).map((name) =>
    vi.spyOn(Coordinator.prototype, name).mockClear(),
  );
  runs.clear();
  const counted = await work();
  const tally = (spy: typeof attempt) => {
    const counts = new Map<unknown, number>();
    const repeated: number[] = [];
    for (const [commit] of spy!.mock.calls) {
      const own = commit instanceof BatchCommit ? commit.members.map((it) => it.commit) : [commit];
      if (own.some((it) => counts.has(it))) repeated.push(own.length);
      for (const it of own) counts.set(it, (counts.get(it) ?? 0) + 1);
    }
    return { repeated, most: Math.max(0, ...counts.values()) };
  };
  const [attempts, dryRuns] = [tally(attempt), tally(rehearse)];
  return {
    repeats: attempts.repeated.length,
    largestRepeat: Math.max(0, ...attempts.repeated),
    repeatsEach: attempts.most - 1,
    dryRunsEach: dryRuns.most,
    reruns: Math.max(0, Math.max(0, ...runs.values()) - attempts.most - dryRuns.most),
    retries: backOff!.mock.calls.length + (typeof counted === "number" ? counted : 0),
  };
}

/** `work` gets a name for its keys that no other run has. */
async function expectAtMost(
  allowed: Partial<Excess>,
  work: (name: string) => Promise<unknown>,
): Promise<void> {
  const bounds = { ...NONE, ...allowed };
  const excess = await excessOf(() => work(`round ${++lastRound}`));
  const beyond = Object.entries(excess).filter(([kind, it]) => it > bounds[kind as keyof Excess]);
  expect(beyond).toEqual([]);
}

/** Makes waves of concurrent calls, and returns how many failed with each code. */
async function inWaves(call: (caller: number) => Promise<unknown>): Promise<object> {
  const codes: Record<string, number> = {};
  const count = ({ code }: { code: string }) => {
    codes[code] = (codes[code] ?? 0) + 1;
  };
  for (let wave = 0; wave < WAVES; wave++)
    await Promise.all(
      Array.from({ length: CALLERS }, (_, at) => call(wave * CALLERS + at).catch(count)),
    );
  return codes;
}

const HALF = (WAVES * CALLERS) / 2;
/** A small batch does not expect the first refusal on a hot key, so it is repeated. */
const ONE_REPEAT = { repeats: 1, largestRepeat: 255, repeatsEach: 1 };
const ONE_REPEAT_EACH = { ...ONE_REPEAT, repeats: Infinity };

const SHOPS = [
  { stock: "last", orders: "last", allowed: NONE },
  { stock: "first", orders: "last", allowed: NONE },
  { stock: "last", orders: "first", allowed: ONE_REPEAT },
  { stock: "first", orders: "spread", allowed: ONE_REPEAT },
  { stock: "spread", orders: "spread", allowed: ONE_REPEAT },
  { stock: "last", orders: "spread", allowed: ONE_REPEAT },
  // The only durable shard must decide, so it cannot go first.
  { stock: "durable", orders: "spread", allowed: { ...ONE_REPEAT, dryRunsEach: 1 } },
];

function buy(shop: { stock: string; orders: string }, item: string, caller: number, units: number) {
  return kv
    .atomic()
    .command(shop.orders, `${item} ${caller}`, [caller, 1])
    .command(shop.stock, item, [caller, -units])
    .commit(PATIENT);
}

test.each(SHOPS)("stock in $stock and orders in $orders, with some refused", (shop) =>
  expectAtMost(shop.allowed, async (item) => {
    await kv.command(shop.stock, item, [-1, HALF]);
    const codes = await inWaves((caller) => buy(shop, item, caller, caller % 2 ? 1_000 : 1));
    expect(codes).toEqual({ COMMAND_FAILED: HALF });
    expect(await kv.query(shop.stock, item, null)).toBe(0);
  }),
);

test.each(SHOPS)("stock in $stock and orders in $orders, with all refused", (shop) =>
  expectAtMost({ dryRunsEach: shop.stock === "durable" ? 1 : 0 }, async (item) => {
    const codes = await inWaves((caller) => buy(shop, item, caller, 1));
    expect(codes).toEqual({ COMMAND_FAILED: 2 * HALF });
  }),
);

test.each(["first", "last"])("a burst that sells out the stock in %s", (stock) =>
  expectAtMost(ONE_REPEAT, async (item) => {
    await kv.command(stock, item, [-1, 350]);
    const shop = { stock, orders: "spread" };
    const sales = await Promise.allSettled(
      Array.from({ length: 400 }, (_, caller) => buy(shop, item, caller, 1)),
    );
    expect(sales.findIndex(({ status }) => status === "rejected")).toBe(350);
  }),
);

test("refusals after a change to a large Map", () =>
  expectAtMost(NONE, async (hall) => {
    await kv.command("halls", hall, [...Array(1_000).keys()]);
    const codes = await inWaves((caller) =>
      kv
        .atomic()
        .command("halls", hall, [2_000 + (caller >> 1)])
        .command("halls", hall, [caller % 2 ? 3_000 + caller : 0])
        .commit(PATIENT),
    );
    expect(codes).toEqual({ COMMAND_FAILED: HALF });
    expect(await kv.query("halls", hall, null)).toBe(1_000 + 2 * HALF);
  }));

test.each(["last", "spread"])("refused deferred commands, with drafts in %s", (orders) =>
  expectAtMost({ ...ONE_REPEAT_EACH, dryRunsEach: 1 }, async (item) => {
    await kv.command("last", item, [-1, HALF]);
    let callbacks = 0;
    const codes = await inWaves((caller) =>
      kv.transaction(async (tx) => {
        callbacks++;
        await tx.command(orders, `${item} ${caller}`, [caller, 1]);
        tx.defer("last", item, [caller, -1]);
      }, PATIENT),
    );
    expect(codes).toEqual({ COMMAND_FAILED: HALF });
    const stored = Array.from({ length: 2 * HALF }, (_, it) =>
      kv.query(orders, `${item} ${it}`, null),
    );
    expect((await Promise.all(stored)).filter((it) => it === 1)).toHaveLength(HALF);
    return callbacks - 2 * HALF;
  }),
);

test.each([1, 4])("violations of a unique index in %i shards", async (shards) => {
  const store = await openStore({
    kv: allKvs()[0]!,
    name: `users-${shards}`,
    policy: { minShards: shards, maxShards: shards },
    indexes: { email: { fields: ["email"], unique: true } },
  });
  // Only the probes of an attempt find them, so each batch with a violation is repeated.
  await expectAtMost(ONE_REPEAT_EACH, async (tenant) => {
    const codes = await inWaves((caller) =>
      store
        .atomic()
        .set([tenant, caller], { email: `${tenant} ${caller >> 1}` })
        .increment(tenant)
        .commit(PATIENT),
    );
    expect(codes).toEqual({ UNIQUE_VIOLATION: HALF });
  });
});
