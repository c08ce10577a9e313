/**
 * Members and a client race for the terms of unique indexes with every kind of write, on real
 * processes under faults. After each fault, every index must equal a scan, and no term may repeat.
 *
 * `npm run test:chaos -- --indexes --seconds 600` runs for ten minutes, with all faults.
 */
import { chaosTest } from "./short-run.ts";

chaosTest("indexes match the values, and unique ones hold, under random faults", {
  flag: "--indexes",
  workload: { indexes: true },
  defaultSeed: 2,
  defaultFaults: "stand still,partition,kill,kill all,transfer leaders",
});
