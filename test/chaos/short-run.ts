/** The chaos tests that inject a few faults by default, and all of them in a timed run. */
import { afterEach, expect, it } from "vitest";
import { endRuns, runChaos, type Settings } from "./run.ts";
import { EARLIER } from "./support/chaos-node.ts";

/** The time that a run gets beyond its length, since most loads finish their round of faults. */
const FEW_FAULTS_MS_MAX = 600_000;
const FULL_ROUND_MS_MAX = 3_600_000;

interface ShortRun {
  /** The option of `npm run test:chaos` that selects the test. */
  readonly flag: string;
  readonly workload: Pick<
    Settings,
    "localReads" | "transactions" | "porcupine" | "queue" | "indexes" | "restorePoints" | "shop"
  >;
  readonly defaultSeed: number;
  /** Separated by commas. The default run injects each of these once. */
  readonly defaultFaults: string;
}

/** Declares a chaos test. The environment can set its seed, length, nodes and faults. */
export function chaosTest(title: string, run: ShortRun): void {
  const { RAFT_KV_TEST_SEED, RAFT_KV_CHAOS_NODES, RAFT_KV_CHAOS_SECONDS, RAFT_KV_CHAOS_FAULTS } =
    process.env;
  const seed = Number(RAFT_KV_TEST_SEED ?? run.defaultSeed);
  const seconds = Number(RAFT_KV_CHAOS_SECONDS ?? 1);
  const nodes = Number(RAFT_KV_CHAOS_NODES ?? 3 + (seed % 2));
  const faults = RAFT_KV_CHAOS_FAULTS ?? (RAFT_KV_CHAOS_SECONDS ? undefined : run.defaultFaults);
  const only = faults === undefined ? "" : ` --faults "${faults}"`;
  const against = EARLIER === undefined ? "" : ` --against ${EARLIER}`;
  const repeat = `repeat with: npm run test:chaos -- ${run.flag} --seconds ${seconds} --seed ${seed} --nodes ${nodes}${only}${against}`;

  afterEach(endRuns);

  it(
    `${title}, seed ${seed}`,
    async () => {
      console.log(repeat);
      const settings = { seed, seconds, nodes, only: faults?.split(","), say: console.log };
      expect(await runChaos({ ...settings, ...run.workload }), repeat).toEqual([]);
    },
    seconds * 3_000 + (faults === undefined ? FULL_ROUND_MS_MAX : FEW_FAULTS_MS_MAX),
  );
}
