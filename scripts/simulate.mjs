/**
 * Runs the TypeScript cluster simulation. A failure prints its seed and how to reproduce it.
 *
 * ```
 * node scripts/simulate.mjs [--seeds N] [--seed N] [--duration MS] [--way MODE] [--trace]
 * ```
 *
 * By default it runs 200 seeds starting at 1, each with 12 s of virtual time, in all modes: `kept`
 * (all workloads), `turnover` (nodes join and leave in waves),
 * `churn` (short-lived nodes), `eviction` (sessions are evicted before retries), `transactions`,
 * `puts`, `indexes` (races for unique terms), `snapshots` (snapshot reads), `sharing` (shards
 * enter and leave shared groups, under transactions) and `backlog` (a busy queue and a hot key).
 */

import { availableParallelism } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { attempt, ROOT, script } from "./steps.mjs";

await script(async () => {
  const { values } = parseArgs({
    options: {
      seeds: { type: "string" },
      seed: { type: "string" },
      duration: { type: "string", default: "12000" },
      way: { type: "string" },
      trace: { type: "boolean", default: false },
    },
  });
  // `--seed` alone reproduces a single run.
  const seeds = values.seeds ?? (values.seed === undefined ? "200" : "1");
  process.env.RAFT_KV_DURATION = values.duration;
  process.env.RAFT_KV_SUMMARY = "1";
  if (values.way !== undefined) process.env.RAFT_KV_WAY = values.way;
  if (values.trace) process.env.RAFT_KV_TRACE = "1";
  const first = Number(values.seed ?? "1");
  const count = Number(seeds);
  // Seeds run sequentially within a process, because a run replaces the process's clock.
  const processes = Math.min(availableParallelism(), count);
  const share = Math.ceil(count / processes);
  const runs = Array.from({ length: processes }, (_, at) =>
    simulate(first + at * share, Math.min(share, count - at * share)),
  );
  process.exitCode = Math.max(...(await Promise.all(runs)));
});

/**
 * @param {number} first
 * @param {number} count
 */
async function simulate(first, count) {
  if (count <= 0) return 0;
  const vitest = join(ROOT, "node_modules/.bin/vitest");
  // Keep other runs out of a single seed's trace.
  const only = count === 1 ? ["-t", `seed ${first},`] : [];
  const env = { ...process.env, RAFT_KV_SEED: String(first), RAFT_KV_SEEDS: String(count) };
  const args = ["run", "test/simulation/seeds.slow.test.ts", ...only];
  const { code } = await attempt(vitest, args, { env });
  return code;
}
