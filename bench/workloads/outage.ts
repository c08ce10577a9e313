/** What queries that wait for a shard without a leader take from the callers of another one. */
import { setTimeout as sleep } from "node:timers/promises";
import { createTestCluster } from "raft-kv/testing";
import { registers } from "../contenders/raft-kv.ts";
import type { Workload } from "../suite.ts";

/** What a thousand a second come to within their time limit. */
const WAITING = 5_000;
/** By then each has made its first attempt. */
const ASKED_MS = 500;
const POLICY = { maxShards: 1 };

export const outage: Workload = {
  name: "outage",
  title: "sets of one client while queries wait for another keyspace, whose only program is gone",
  run: async ({ extent }) => {
    await using cluster = await createTestCluster();
    const [caller, worker] = cluster.nodes;
    if (caller === undefined || worker === undefined) throw new Error("the cluster is too small");
    const served = await caller.kv.openKeyspace("served", registers, null, POLICY);
    await worker.kv.openKeyspace("unserved", registers, null, POLICY);
    await cluster.settled();
    await cluster.kill(worker);
    const rateBeside = async (length: number): Promise<number> => {
      const leaving = new AbortController();
      const options = { signal: leaving.signal, retry: 1_000 };
      const ask = () => caller.kv.query("unserved", "key", "get", options);
      const queries = Promise.allSettled(Array.from({ length }, ask));
      await sleep(ASKED_MS);
      const from = performance.now();
      let sets = 0;
      do await served.command("key", { set: ++sets });
      while (performance.now() - from < extent.seconds * 1000);
      const rate = sets / (performance.now() - from);
      leaving.abort();
      const haveWaited = (await queries).every(
        (it) => "reason" in it && it.reason.code === "ABORTED",
      );
      if (!haveWaited) throw new Error("the queries did not wait");
      return rate;
    };
    await rateBeside(0);
    const values: number[] = [];
    for (let round = 0; round < extent.rounds; round++) {
      values.push((await rateBeside(WAITING)) / (await rateBeside(0)));
    }
    const what = `rate beside ${WAITING} of them, to that beside none`;
    return { cases: [], measures: [{ what, unit: "times", values }] };
  },
};
