/**
 * Like `restore-points.slow.test.ts`, but the points go to a MinIO that is slow, full or unreachable
 * at times. `minio` must be on the PATH.
 */
import { chaosTest } from "./short-run.ts";

chaosTest("points in object storage restore whole transfers under random faults", {
  flag: "--restore-points",
  workload: { restorePoints: "s3" },
  defaultSeed: 2,
  defaultFaults:
    "stand still,kill,kill all,split and merge,transfer leaders,slow store,full store,unreachable store,lossy store",
});
