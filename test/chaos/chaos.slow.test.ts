/**
 * Checks per-key linearizability and exactly-once increments on real processes under crashes,
 * pauses, partitions, disk faults and membership changes.
 *
 * `npm run test:chaos -- --seconds 600 --seed 1` runs seed 1 for ten minutes.
 */
import { afterEach, expect, it } from "vitest";
import { endRuns, runChaos } from "./run.ts";
import { EARLIER } from "./support/chaos-node.ts";

const SECONDS = Number(process.env.RAFT_KV_CHAOS_SECONDS ?? 15);
/** Has four nodes. The other chaos files have three. */
const DEFAULT_SEED = 45_103;
const { RAFT_KV_TEST_SEED, RAFT_KV_CHAOS_NODES, RAFT_KV_CHAOS_FAULTS } = process.env;
const SEEDS = [Number(RAFT_KV_TEST_SEED ?? DEFAULT_SEED)];
const ONLY = RAFT_KV_CHAOS_FAULTS?.split(",");

afterEach(endRuns);

it.each(SEEDS)(
  "a cluster stays linearizable under random faults, seed %i",
  async (seed) => {
    const nodes = Number(RAFT_KV_CHAOS_NODES ?? 3 + (seed % 2));
    const against = EARLIER === undefined ? "" : ` --against ${EARLIER}`;
    const repeat = `npm run test:chaos -- --seconds ${SECONDS} --seed ${seed} --nodes ${nodes}${against}`;
    console.log(`repeat with: ${repeat}`);
    const settings = { seed, seconds: SECONDS, nodes, only: ONLY, say: console.log };
    expect(await runChaos(settings), `repeat with: ${repeat}`).toEqual([]);
  },
  SECONDS * 3_000 + 240_000,
);
