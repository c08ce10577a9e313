/**
 * Runs workers behind a backlog, transactions that add jobs, and removals, on real processes under
 * faults. No job may be lost, and every worker and producer must get ahead after each fault.
 *
 * `npm run test:chaos -- --queue --seconds 600` runs for ten minutes, with all faults.
 */
import { afterEach, expect, it } from "vitest";
import { endRuns, runChaos } from "./run.ts";

/** The default run injects each of these once. */
const SHORT_RUN = "stand still,partition,kill,kill all,transfer leaders,strike a minority";
const { RAFT_KV_TEST_SEED, RAFT_KV_CHAOS_NODES, RAFT_KV_CHAOS_SECONDS } = process.env;
const SEED = Number(RAFT_KV_TEST_SEED ?? 2);
const SECONDS = Number(RAFT_KV_CHAOS_SECONDS ?? 1);
const FAULTS = process.env.RAFT_KV_CHAOS_FAULTS ?? (RAFT_KV_CHAOS_SECONDS ? undefined : SHORT_RUN);

afterEach(endRuns);

it(
  `a queue with a backlog loses no job and starves nobody under random faults, seed ${SEED}`,
  async () => {
    const nodes = Number(RAFT_KV_CHAOS_NODES ?? 3 + (SEED % 2));
    const faults = FAULTS === undefined ? "" : ` --faults "${FAULTS}"`;
    const repeat = `npm run test:chaos -- --queue --seconds ${SECONDS} --seed ${SEED} --nodes ${nodes}${faults}`;
    console.log(`repeat with: ${repeat}`);
    const settings = { seed: SEED, seconds: SECONDS, nodes, only: FAULTS?.split(",") };
    const violations = await runChaos({ ...settings, queue: true, say: console.log });
    expect(violations, `repeat with: ${repeat}`).toEqual([]);
  },
  SECONDS * 3_000 + 600_000,
);
