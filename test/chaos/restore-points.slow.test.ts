/**
 * Runs transfers on real processes under faults while the cluster writes a restore point every
 * second, and restores random points into new clusters. The points go to a directory.
 *
 * `npm run test:chaos -- --restore-points --seconds 600` runs for ten minutes, with all faults.
 */
import { chaosTest } from "./short-run.ts";

chaosTest("points in a directory restore whole transfers under random faults", {
  flag: "--restore-points",
  workload: { restorePoints: "directory" },
  defaultSeed: 2,
  defaultFaults: "stand still,kill,kill all,split and merge,transfer leaders,partition",
});
