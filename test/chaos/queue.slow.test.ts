/**
 * Runs workers behind a backlog, transactions that add jobs, and removals, on real processes under
 * faults. No job may be lost, and every worker and producer must get ahead after each fault.
 *
 * `npm run test:chaos -- --queue --seconds 600` runs for ten minutes, with all faults.
 */
import { chaosTest } from "./short-run.ts";

chaosTest("a queue with a backlog loses no job and starves nobody under random faults", {
  flag: "--queue",
  workload: { queue: true },
  defaultSeed: 2,
  defaultFaults: "stand still,partition,kill,kill all,transfer leaders,strike a minority",
});
