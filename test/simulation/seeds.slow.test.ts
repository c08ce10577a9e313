/**
 * Simulates the TypeScript layer with a few seeds. `scripts/simulate.mjs` runs more and
 * longer seeds, and selects tests by the "seed N," in their titles.
 *
 * RAFT_KV_SEEDS is the number of seeds and RAFT_KV_SEED the first. RAFT_KV_WAY selects one mode:
 * "kept" (all workloads), "turnover" (nodes join and leave in waves),
 * "churn" (short-lived instances are killed), "eviction" (sessions are evicted before retries),
 * "puts" (puts beside commands and transactions),
 * "transactions" (transactions as the only background task), "indexes" (races for the terms of a
 * unique index), "snapshots" (snapshot reads beside transactions),
 * "sharing" (shards enter and leave shared groups, whose members lack some modules, under
 * transactions) or "backlog" (a busy queue and a hot key, whose load continues after the faults).
 */

import { afterAll, expect, test } from "vitest";
import { SEED } from "../../scripts/seed.mjs";
import { STALL_MS_MAX } from "./invariants/progress.ts";
import { simulatePuts } from "./puts/puts.ts";
import { simulate } from "./simulation.ts";
import { simulateChurn } from "./turnover/churn.ts";
import { simulateEviction } from "./turnover/eviction.ts";
import { simulateTurnover } from "./turnover/turnover.ts";

const DEFAULT_SEEDS = 4;
/** Milliseconds of virtual time with load and faults. */
const DEFAULT_DURATION_MS = 4_000;

const first = Number(process.env.RAFT_KV_SEED ?? SEED);
const count = Number(process.env.RAFT_KV_SEEDS ?? DEFAULT_SEEDS);
const duration = Number(process.env.RAFT_KV_DURATION ?? DEFAULT_DURATION_MS);
const seeds = Array.from({ length: count }, (_, at) => first + at);
const isWanted = (mode: string) => (process.env.RAFT_KV_WAY ?? mode) === mode;

let longest = { seed: first, outage: 0 };
afterAll(() => {
  if (process.env.RAFT_KV_SUMMARY === undefined || !isWanted("kept")) return;
  console.log(`longest outage with a live majority: ${longest.outage} ms (seed ${longest.seed})`);
});

test.each(isWanted("kept") ? seeds : [])(
  "all invariants hold for seed %i, mode kept",
  async (seed) => {
    const summary = await simulate(seed, { duration });
    if (summary.outage > longest.outage) longest = { seed, outage: summary.outage };
    expect(summary.commands).toBeGreaterThan(0);
    if (process.env.RAFT_KV_SUMMARY !== undefined) console.log(`seed ${seed}, kept`, summary);
  },
);

test.each(isWanted("transactions") ? seeds : [])(
  "all invariants hold for seed %i, mode transactions",
  async (seed) => {
    const { tasks } = await simulate(seed, { duration, tasks: ["transactions"] });
    expect(tasks.get("final read: done")).toBe(1);
    if (process.env.RAFT_KV_SUMMARY !== undefined) console.log(`seed ${seed}, transactions`, tasks);
  },
);

test.each(isWanted("indexes") ? seeds.slice(0, process.env.RAFT_KV_SEEDS ? count : 2) : [])(
  "all invariants hold for seed %i, mode indexes",
  async (seed) => {
    const { tasks } = await simulate(seed, { duration, tasks: ["indexes"], callersPerNode: 1 });
    expect(tasks.get("final comparison: done")).toBe(1);
    if (process.env.RAFT_KV_SUMMARY !== undefined) console.log(`seed ${seed}, indexes`, tasks);
  },
);

test.each(isWanted("snapshots") ? seeds.slice(0, process.env.RAFT_KV_SEEDS ? count : 2) : [])(
  "all invariants hold for seed %i, mode snapshots",
  async (seed) => {
    const { tasks } = await simulate(seed, { duration, tasks: ["snapshots"], callersPerNode: 0 });
    expect(tasks.get("final snapshot: done")).toBe(1);
    if (process.env.RAFT_KV_SUMMARY !== undefined) console.log(`seed ${seed}, snapshots`, tasks);
  },
);

test.each(isWanted("sharing") ? seeds.slice(0, process.env.RAFT_KV_SEEDS ? count : 2) : [])(
  "all invariants hold for seed %i, mode sharing",
  async (seed) => {
    const { tasks } = await simulate(seed, { duration, tasks: ["sharing", "removals", "ledger"] });
    expect(tasks.get("final snapshot: done")).toBe(1);
    expect(tasks.get("command (tenants): done")).toBeGreaterThan(0);
    if (process.env.RAFT_KV_SUMMARY !== undefined) console.log(`seed ${seed}, sharing`, tasks);
  },
);

/** The load outlasts the faults by more than a stall may take, which makes this mode slow. */
const BACKLOG = {
  tasks: ["backlog"],
  calm: STALL_MS_MAX + 1_000,
  callersPerNode: 1,
  losesMessages: false,
} as const;

test.each(isWanted("backlog") ? seeds.slice(0, process.env.RAFT_KV_SEEDS ? count : 1) : [])(
  "all invariants hold for seed %i, mode backlog",
  async (seed) => {
    const { tasks, stall } = await simulate(seed, { duration, ...BACKLOG });
    expect(tasks.get("order (backlog): done")).toBeGreaterThan(0);
    if (process.env.RAFT_KV_SUMMARY !== undefined)
      console.log(`seed ${seed}, backlog`, { stall, tasks });
  },
);

test.each(isWanted("turnover") ? seeds : [])(
  "all invariants hold for seed %i, mode turnover",
  async (seed) => {
    expect(await simulateTurnover(seed)).toBeGreaterThan(0);
  },
);

test.each(isWanted("churn") ? seeds : [])(
  "all invariants hold for seed %i, mode churn",
  async (seed) => {
    expect(await simulateChurn(seed)).toBeGreaterThan(0);
  },
);

test.each(isWanted("eviction") ? seeds : [])(
  "all invariants hold for seed %i, mode eviction",
  async (seed) => {
    expect(await simulateEviction(seed)).toBeGreaterThan(0);
  },
);

test.each(isWanted("puts") ? seeds : [])(
  "all invariants hold for seed %i, mode puts",
  async (seed) => {
    expect(await simulatePuts(seed)).toBeGreaterThan(0);
  },
);

test.runIf(isWanted("kept"))(
  "a seed replays identically and differs from the next seed",
  async () => {
    const short = { duration: 3_000 };
    const [one, again, other] = [
      await simulate(first, short),
      await simulate(first, short),
      await simulate(first + 1, short),
    ];
    expect(again).toEqual(one);
    expect(other.hash).not.toBe(one.hash);
  },
);
