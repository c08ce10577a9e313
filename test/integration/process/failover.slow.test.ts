/**
 * Processes of one cluster crash and restart: nothing that was acknowledged is lost,
 * nothing takes effect twice, and no read is stale.
 *
 * `RAFT_KV_TEST_KILLS=20 RAFT_KV_TEST_SEED=1 npx vitest run test/integration/process/failover.slow.test.ts` repeats
 * seed 1 with 20 kills.
 */

import { expect, it } from "vitest";
import { SEED } from "../../../scripts/seed.mjs";
import { seeded } from "../node/support/random.ts";
import {
  checkCounts,
  type LoadReport,
  leaderOf,
  type ProcessNode,
  startCaller,
  startCounting,
  waitForProgress,
  waitForReplication,
} from "./support/cluster.ts";

const KILLS = Number(process.env.RAFT_KV_TEST_KILLS ?? 4);
const REPEAT = `RAFT_KV_TEST_KILLS=${KILLS} RAFT_KV_TEST_SEED=${SEED} npx vitest run test/integration/process/failover.slow.test.ts`;
const KEYS = 40;
const ONE_SHARD = { maxShards: 1 };
const LOAD = { keyspace: "counts", clients: 32, keys: KEYS };

it(
  `no write is lost or duplicated when leaders are killed under load, seed ${SEED}`,
  async () => {
    console.log(`repeat with: ${REPEAT}`);
    const random = seeded(SEED);
    const nodes = await startCounting(3, ONE_SHARD);
    const client = await startCaller(nodes);
    await client.call("load", LOAD);
    for (let kill = 0; kill < KILLS; kill++) {
      await waitForProgress(client, 200);
      const leads = await leaderOf(nodes, "counts_0");
      const victim = random() < 0.7 ? leads : (nodes[Math.floor(random() * 3)] as ProcessNode);
      await client.call("resetPauses");
      await victim.kill();
      await waitForProgress(client, 200);
      const { longestPause } = await client.call<LoadReport>("progress");
      const role = leads === victim ? "the leader" : "a follower";
      console.log(`${role} killed: at most ${longestPause.toFixed(0)} ms without a command`);
      await victim.activate();
      await victim.call("open", "counts", ONE_SHARD);
    }
    const report = await client.call<LoadReport>("stopLoad");
    for (const node of nodes) {
      const counts = await node.call<number[]>("counts", "counts", KEYS);
      expect(checkCounts(counts, report)).toEqual([]);
    }
  },
  KILLS * 30_000 + 60_000,
);

it("a cluster keeps its node names and data after all processes are killed", async () => {
  const nodes = await startCounting(3, { maxShards: 4, maxKeysPerShard: 10 });
  const [client] = nodes as [ProcessNode];
  await client.call("load", LOAD);
  await waitForProgress(client, 2_000);
  const report = await client.call<LoadReport>("stopLoad");
  await Promise.all(nodes.map((node) => node.kill()));
  const names = nodes.map(({ name }) => name);
  await Promise.all(nodes.map((node) => node.activate()));
  for (const node of nodes) await node.call("open", "counts", ONE_SHARD);
  expect(nodes.map(({ name }) => name)).toEqual(names);
  await waitForReplication(nodes, 3);
  for (const node of nodes) {
    expect(checkCounts(await node.call<number[]>("counts", "counts", KEYS), report)).toEqual([]);
  }
});
