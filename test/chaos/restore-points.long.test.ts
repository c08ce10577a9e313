/**
 * Runs transfers on real processes under faults while the cluster writes a restore point every
 * second, and restores random points into new clusters. The points go to a directory, and then to
 * a MinIO that is slow, full or unreachable at times. `minio` must be on the PATH.
 *
 * `npm run test:chaos -- --restore-points --seconds 600` runs each for ten minutes, with all faults.
 */
import { chaosTest } from "./short-run.ts";

const FAULTS = "stand still,kill,kill all,split and merge,transfer leaders";

chaosTest("points in a directory restore whole transfers under random faults", {
  flag: "--restore-points",
  workload: { restorePoints: "directory" },
  defaultSeed: 2,
  defaultFaults: `${FAULTS},partition`,
});

chaosTest("points in object storage restore whole transfers under random faults", {
  flag: "--restore-points",
  workload: { restorePoints: "s3" },
  defaultSeed: 2,
  defaultFaults: `${FAULTS},slow store,full store,unreachable store,lossy store`,
});
