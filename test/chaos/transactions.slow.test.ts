/**
 * Runs transfers and list-append transactions from members and a client, mixed with plain and local
 * reads, on real processes under faults. Audits check the transfers. Porcupine judges the histories
 * of the lists, which needs Go, so `npm run test:slow` leaves that to `test:chaos` and `test:long`.
 *
 * `npm run test:chaos -- --transactions --seconds 600` runs for ten minutes, with all faults.
 */
import { chaosTest } from "./short-run.ts";

chaosTest("transactions stay strictly serializable under random faults", {
  flag: "--transactions",
  workload: { transactions: true, porcupine: process.env.RAFT_KV_TEST_LONG !== undefined },
  defaultSeed: 2,
  defaultFaults: "stand still,partition,kill,kill all,split and merge,transfer leaders",
});
