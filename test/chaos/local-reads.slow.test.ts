/**
 * Checks linearizability on real processes whose followers answer reads under leases. Every fault
 * begins while they do, and the run fails if they do not resume.
 *
 * `npm run test:chaos -- --local-reads --seconds 600` runs for ten minutes, with all faults.
 */
import { chaosTest } from "./short-run.ts";

chaosTest("local reads stay linearizable under random faults", {
  flag: "--local-reads",
  workload: { localReads: true },
  defaultSeed: 87_000,
  defaultFaults: "stand still,partition,kill,split and merge,transfer leaders,wall clock",
});
