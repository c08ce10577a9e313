/**
 * A shop uses all features together, from members and a client, on real processes under faults that
 * begin in the cluster's first seconds. See `shop/README.md`.
 *
 * `npm run test:chaos -- --shop --seconds 600` runs for ten minutes, with all faults.
 */
import { chaosTest } from "./short-run.ts";

chaosTest("a shop that uses every feature keeps its books under random faults", {
  flag: "--shop",
  workload: { shop: true },
  // Its founder is lost with its directory.
  defaultSeed: 110,
  defaultFaults: "partition,kill,split and merge",
});
