/** The headline benchmark's load generators, checks, statistics and command line. */
import { setTimeout as sleep } from "node:timers/promises";
import { expect, test } from "vitest";
import { NO_PEERS } from "../../../bench/contenders/peers.ts";
import {
  auditCheckouts,
  Customers,
  OPENING_STOCK,
  type Shop,
} from "../../../bench/headline/checkouts.ts";
import { runCallers, sharedNow } from "../../../bench/headline/closed-loop.ts";
import { drawKeys, keyAt, keySource, newValue } from "../../../bench/headline/data.ts";
import { createHistogram, merge, quantileOf, record } from "../../../bench/headline/histogram.ts";
import { headlineMarkdown } from "../../../bench/headline/markdown.ts";
import { runArrivals } from "../../../bench/headline/open-loop.ts";
import { PartCallers } from "../../../bench/headline/parts/callers.ts";
import { headlinePlot } from "../../../bench/headline/plot.ts";
import {
  checkReceipts,
  type Quota,
  type Quotas,
  quotaStore,
  type Receipts,
} from "../../../bench/headline/quotas.ts";
import { type Site, serveRequest } from "../../../bench/headline/requests.ts";
import type { Round, ScenarioResult } from "../../../bench/headline/results.ts";
import { checkFreshness } from "../../../bench/headline/rounds.ts";
import { variantsOf } from "../../../bench/headline/run.ts";
import { SCENARIOS, SMALL_DATA } from "../../../bench/headline/scenarios.ts";

import { busiestThread, threadTimes } from "../../../bench/headline/threads.ts";
import { parseOptions } from "../../../bench/options.ts";
import { WORKLOADS } from "../../../bench/registry.ts";
import { needsLinux } from "../../platform.ts";
import { expectWellFormed } from "./xml.ts";

const KEY_NAMES = Array.from({ length: SMALL_DATA.keys }, (_, rank) => keyAt(SMALL_DATA, rank));

function windowOf(warmUpMs: number, lengthMs: number) {
  const from = sharedNow() + warmUpMs;
  return { from, to: from + lengthMs };
}

function countOf(histogram: Uint32Array): number {
  return histogram.reduce((sum, count) => sum + count, 0);
}

test.each([0.001, 0.064, 1, 10.24, 5000])("a histogram keeps %f ms within 1%%", (latency) => {
  const histogram = createHistogram();
  record(histogram, latency);
  expect(Math.abs(quantileOf(histogram, 0.5)! / latency - 1)).toBeLessThan(0.01);
});

test("quantiles cover the calls of all processes", () => {
  const [fast, slow] = [createHistogram(), createHistogram()];
  for (let call = 0; call < 98; call++) record(fast, 1);
  record(slow, 50);
  record(slow, 1e9);
  const all = merge([fast, slow]);
  expect([0.98, 0.99, 1].map((share) => Math.round(quantileOf(all, share)!))).toEqual([
    1, 50, 21_391,
  ]);
  expect(quantileOf(createHistogram(), 0.5)).toBeNull();
});

test("the data set has 10,000 keys and 100-byte values, and the top key gets 9.8% of calls", () => {
  expect(new Set(KEY_NAMES).size).toBe(10_000);
  expect(Buffer.byteLength(newValue(KEY_NAMES[0]!))).toBe(100);
  const top = drawKeys(SMALL_DATA, 200_000).filter((key) => key === KEY_NAMES[0]);
  expect(top.length / 200_000).toBeCloseTo(0.098, 2);
});

test("the keys of a large data set are uniform, and do not repeat in a cycle", () => {
  const keys = 1_000_000;
  const distinct = new Set(Array.from({ length: keys }, keySource({ keys })));
  expect(distinct.size / keys).toBeCloseTo(1 - 1 / Math.E, 2);
});

test.each([
  ["lost", 0],
  ["repeated", 2],
])("the audit catches a %s command", async (_, faultyStep) => {
  let [quota, step]: [Quota, number] = [{ used: 0, note: "" }, 1];
  const quotas: Quotas = {
    read: async () => quota,
    use: async (_key, note) => {
      const { used } = quota;
      quota = { used: used + step, note };
      return used + 1;
    },
  };
  const all: Receipts[] = [new Map(), new Map()];
  const useInEach = async () => {
    for (const receipts of all) await quotaStore(quotas, receipts).set(KEY_NAMES[0]!, "note");
  };
  await useInEach();
  await checkReceipts(quotas, all);
  step = faultyStep;
  await useInEach();
  await expect(checkReceipts(quotas, all)).rejects.toThrow("was lost or repeated");
});

/** A shop in memory, whose checkout omits one of its effects. */
function shopWithout(omitted: string): Shop {
  const [texts, results] = [new Map<string, string>(), new Map<string, number>()];
  let [left, waiting] = [OPENING_STOCK, 0];
  let worker: ((orderId: string) => void) | undefined;
  return {
    restock: async () => {},
    async checkout({ id, text }) {
      await sleep(1);
      if (omitted !== "ID" && results.has(id)) return results.get(id)!;
      results.set(id, left - 1);
      if (omitted !== "stock") left--;
      if (omitted !== "order") texts.set(id, text);
      if (omitted !== "job" && worker === undefined) waiting++;
      if (omitted !== "job") worker?.(id);
      return results.get(id)!;
    },
    stockOf: async () => left,
    textOf: async (id) => texts.get(id),
    jobsIn: async () => waiting,
    async work(_queue, handler) {
      worker = handler;
    },
  };
}

test.each([
  ["stock", false, "was lost or repeated"],
  ["order", false, "is not stored"],
  ["ID", false, "and then"],
  ["job", false, "the number of waiting jobs is off"],
  ["job", true, "did not run"],
])("the audit catches a checkout without its %s (workers: %s)", async (part, hasWorkers, text) => {
  const audit = async (shop: Shop) => {
    const customers = new Customers(shop);
    if (hasWorkers) await customers.work();
    for (const _ of [1, 2])
      await customers.buy(KEY_NAMES[0]!, "atomic", hasWorkers ? "receipts" : "backlog");
    await auditCheckouts(shop, [customers.takeLedger()], 0);
  };
  await audit(shopWithout("nothing"));
  await expect(audit(shopWithout(part))).rejects.toThrow(text);
});

test.each([
  ["nothing", () => undefined],
  ["another key's value", () => newValue("key-none")],
  ["a truncated value", (key: string) => newValue(key).slice(0, 50)],
])("a round fails if a read returns %s", async (_, read) => {
  const store = { get: async (key: string) => read(key), set: async () => {} };
  await expect(runCallers(store, keySource(SMALL_DATA), 1, 1, windowOf(0, 60_000))).rejects.toThrow(
    "not written to it",
  );
});

test("a part's jobs count only once they have run", async () => {
  let [added, runJob] = [0, () => {}];
  const callers = new PartCallers({
    work: (onJob) => {
      runJob = onJob;
    },
    operate: () => sleep(1, added++),
  });
  const { jobs } = await callers.run(() => "key", 2, windowOf(0, 200));
  expect([jobs, callers.jobsOwed()]).toEqual([0, added]);
  runJob();
  expect(callers.jobsOwed()).toBe(added - 1);
});

test.each([
  ["another user's profile", "grace", "lamp"],
  ["another article", "ada", "desk"],
])("a request fails if it reads %s", async (_, user, article) => {
  const customers = new Customers(shopWithout("nothing"));
  const site = {
    sessions: { get: async (id: string) => ({ user: id }) },
    limiter: { operate: async () => {} },
    pageOf: async () => [{ user: "ada", isMember: true }, { article: "lamp", cents: 1999 }, 1],
  } as unknown as Site;
  await serveRequest(site, customers, "ada", "lamp");
  await expect(serveRequest(site, customers, user, article)).rejects.toThrow("returned");
});

test("a call that outlasts the round counts for latency, but not for throughput", async () => {
  const nextKey = keySource(SMALL_DATA);
  const window = windowOf(0, 1000);
  const store = { get: async () => {}, set: () => sleep(window.to - sharedNow() + 20) };
  const { operations, reads, writes } = await runCallers(store, nextKey, 3, 0, window);
  expect([operations, countOf(reads), countOf(writes)]).toEqual([0, 0, 3]);
});

test("the freshness check catches a process that misses another's write", async () => {
  const application = (data: Map<string, string>) =>
    ({
      call: async (name: string, argument: string & { key: string; value: string }) =>
        name === "get" ? data.get(argument) : data.set(argument.key, argument.value),
    }) as Parameters<typeof checkFreshness>[0][number];
  const data = new Map<string, string>();
  await checkFreshness([application(data), application(data)], SMALL_DATA);
  const withStaleCopy = [application(data), application(new Map(data))];
  await expect(checkFreshness(withStaleCopy, SMALL_DATA)).rejects.toThrow("stale read");
});

test("the open loop charges a stall to every request that was planned during it", async () => {
  const window = windowOf(0, 500);
  const send = async () => {
    const remaining = window.to + 100 - sharedNow();
    if (remaining > 0) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, remaining);
  };
  const { writes } = await runArrivals(send, 2000, window);
  expect(countOf(writes)).toBeGreaterThan(100);
  expect(quantileOf(writes, 0.01)).toBeGreaterThan(95);
});

test("the open loop fails with its first failed request", async () => {
  const send = () => Promise.reject(new Error("status 500"));
  await expect(runArrivals(send, 100, windowOf(0, 60_000))).rejects.toThrow("status 500");
});

function rounds(...figures: Partial<Round>[]): Round[] {
  const latencies = { p50: 1, p99: 2, writeP99: null };
  const rest = { cpuMicroseconds: 30, relayCores: 0.1, localShare: null };
  const busiest = { threadMicroseconds: 12, thread: "node" };
  return figures.map((it) => ({ perSecond: 100, ...latencies, ...rest, ...busiest, ...it }));
}

const RESULTS: ScenarioResult[] = [
  {
    scenario: "blocked",
    delayMs: 0,
    rounds: {
      members: rounds({ perSecond: 900 }, { perSecond: 90 }, { perSecond: 1 }),
      redis: rounds({}),
    },
  },
  {
    scenario: "read100",
    delayMs: 0,
    rounds: { clients: rounds({ p50: 1.6 }), redis: rounds({}) },
  },
  { scenario: "write", delayMs: 0, rounds: { members: rounds({}) } },
  {
    scenario: "request-rate",
    delayMs: 0,
    rounds: { members: rounds({ p99: 5 }), redis: rounds({}) },
  },
  { scenario: "blocked", delayMs: 1, rounds: { members: rounds({}), redis: rounds({}) } },
];

test("shared processes are compared with one Redis", () => {
  const entrants = { shared: rounds({ perSecond: 300 }), "one-redis": rounds({}) };
  const text = headlineMarkdown([{ scenario: "shared", delayMs: 0, rounds: entrants }]).join("\n");
  expect(text).toContain("one copy of the data | 100/s | 3.00× |");
});

test("the report gives ratios of medians, and its tables and plot are well formed", () => {
  const text = headlineMarkdown(RESULTS).join("\n");
  expect(text).toContain("blocked half the time | 100/s | 0.90× | – |");
  expect(text).toContain("| raft-kv members | 100 | 1 ms | 1.00× | 5 ms | 2.50× | 30 µs |");
  for (const block of text.split("\n\n")) {
    expect(new Set(block.split("\n").map((row) => row.split("|").length)).size).toBe(1);
  }
  expect(text).toContain("| 30 µs | 12 µs (node) |");
  const plot = headlinePlot([{ ...RESULTS[0]!, scenario: "read95" }])!;
  expectWellFormed(plot);
  expect(plot).toContain("90 (0.90×)");
  expect(headlinePlot(RESULTS.slice(0, 1))).toBeNull();
});

test("the busiest thread is the one that ran longest", (context) => {
  needsLinux(context, "/proc");
  const before = threadTimes([process.pid]);
  const after = new Map(before);
  const main = `/proc/${process.pid}/task/${process.pid}`;
  expect(before.get(main)).toBeGreaterThan(0);
  expect(busiestThread(before, after)).toBeNull();
  for (const [folder, time] of before) after.set(folder, time + (folder === main ? 700 : 300));
  expect(busiestThread(before, after)?.microseconds).toBeCloseTo(700);
});

function selectionOf(...args: string[]) {
  const { plan, workloads, extent } = parseOptions(args);
  const peers = { ...NO_PEERS, found: ["redis" as const] };
  const variants = variantsOf(plan, { directory: "", extent, peers });
  return { variants, others: workloads.map(({ name }) => name) };
}

test("the default run is the headline set on both networks, and --all adds the rest", () => {
  const contenders = ["members", "clients", "local-clients", "redis"];
  const repeated = [
    "request",
    "requestx32",
    "request-rate",
    "read100",
    "read95",
    "read95x32",
    "read50x32",
    "writex32",
    "write",
  ];
  const variants = [
    {
      delayMs: 0,
      contenders: ["members", "clients", "local-clients", "shared", "redis", "one-redis"],
      scenarios: SCENARIOS.map(({ name }) => name),
    },
    { delayMs: 1, contenders, scenarios: repeated },
  ];
  expect(selectionOf()).toMatchObject({ variants, others: [] });
  expect(selectionOf("--all")).toMatchObject({ variants, others: WORKLOADS.map((it) => it.name) });
});

test("--only starts only the contenders that its workloads need", () => {
  expect(selectionOf("--only", "idle")).toEqual({ variants: [], others: ["idle"] });
  expect(selectionOf("--only", "command", "--rounds", "2").variants).toMatchObject([
    { delayMs: 0, contenders: ["members", "redis"], timing: { rounds: 2 } },
  ]);
  expect(SCENARIOS.filter(({ name }) => WORKLOADS.some((it) => it.name === name))).toEqual([]);
});

test.each([
  ["--only read96", "no such workload: read96"],
  ["--contenders valkey", "no such contender: valkey"],
  ["--only command --contenders clients", "command runs only with members, redis"],
  ["--rounds 0", "expected positive integers"],
  ["--seconds soon", "expected positive numbers"],
  ["--delay 1,", "expected numbers from 0 to 100"],
  ["--slow-sync 4", "--slow-sync needs --against"],
  ["--all --only idle", "either --all or --only"],
])("%s is rejected", (line, message) => {
  expect(() => parseOptions(line.split(" "))).toThrow(message);
});
