/**
 * Checks linearizability on real processes while clients and shared processes answer reads under
 * leases. Every fault begins while they do, and the run fails if they do not resume.
 *
 * `npm run test:chaos -- --client-reads --seconds 600` runs each layout for ten minutes.
 */
import { afterEach, expect, it } from "vitest";
import { endHolderRuns, runHolderChaos } from "./holders.ts";
import { EARLIER } from "./support/chaos-node.ts";

const { RAFT_KV_TEST_SEED, RAFT_KV_CHAOS_NODES, RAFT_KV_CHAOS_SECONDS } = process.env;
const SEED = Number(RAFT_KV_TEST_SEED ?? 97_000);
const SECONDS = Number(RAFT_KV_CHAOS_SECONDS ?? 1);
/** The default run leaves elections to the run with local reads on followers. */
const LAYOUTS = RAFT_KV_CHAOS_SECONDS === undefined ? [1] : [1, 3];

afterEach(endHolderRuns);

it.each(RAFT_KV_CHAOS_NODES === undefined ? LAYOUTS : [Number(RAFT_KV_CHAOS_NODES)])(
  `reads of clients and shared processes stay linearizable with %i voters, seed ${SEED}`,
  async (nodes) => {
    const faults = process.env.RAFT_KV_CHAOS_FAULTS;
    const only = faults === undefined ? "" : ` --faults "${faults}"`;
    const against = EARLIER === undefined ? "" : ` --against ${EARLIER}`;
    const repeat = `repeat with: npm run test:chaos -- --client-reads --seconds ${SECONDS} --seed ${SEED} --nodes ${nodes}${only}${against}`;
    console.log(repeat);
    const settings = { seed: SEED, seconds: SECONDS, nodes, only: faults?.split(",") };
    expect(await runHolderChaos({ ...settings, say: console.log }), repeat).toEqual([]);
  },
  SECONDS * 3_000 + 600_000,
);
