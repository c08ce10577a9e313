/**
 * Checks linearizability on real processes whose followers answer reads under leases. Every fault
 * begins while they do, and the run fails if they do not resume.
 *
 * `npm run test:chaos -- --local-reads --seconds 600` runs for ten minutes, with all faults.
 */
import { afterEach, expect, it } from "vitest";
import { endRuns, runChaos } from "./run.ts";
import { EARLIER } from "./support/chaos-node.ts";

/** The default run injects each of these once. */
const SHORT_RUN = "stand still,partition,kill,split and merge,transfer leaders,wall clock";
const { RAFT_KV_TEST_SEED, RAFT_KV_CHAOS_NODES, RAFT_KV_CHAOS_SECONDS } = process.env;
const SEED = Number(RAFT_KV_TEST_SEED ?? 87_000);
const SECONDS = Number(RAFT_KV_CHAOS_SECONDS ?? 1);
const FAULTS = process.env.RAFT_KV_CHAOS_FAULTS ?? (RAFT_KV_CHAOS_SECONDS ? undefined : SHORT_RUN);

afterEach(endRuns);

it(
  `local reads stay linearizable under random faults, seed ${SEED}`,
  async () => {
    const nodes = Number(RAFT_KV_CHAOS_NODES ?? 3 + (SEED % 2));
    const faults = FAULTS === undefined ? "" : ` --faults "${FAULTS}"`;
    const against = EARLIER === undefined ? "" : ` --against ${EARLIER}`;
    const repeat = `npm run test:chaos -- --local-reads --seconds ${SECONDS} --seed ${SEED} --nodes ${nodes}${faults}${against}`;
    console.log(`repeat with: ${repeat}`);
    const settings = { seed: SEED, seconds: SECONDS, nodes, only: FAULTS?.split(",") };
    const violations = await runChaos({ ...settings, localReads: true, say: console.log });
    expect(violations, `repeat with: ${repeat}`).toEqual([]);
  },
  SECONDS * 3_000 + 600_000,
);
