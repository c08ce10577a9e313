/** A test cluster with orders, on which neighbouring releases lead one shard each. */
import { createTestCluster } from "../../../../ts/tools/testing/index.ts";
import { RELEASES } from "./releases.ts";

export type ReleaseName = keyof typeof RELEASES;
export type Cluster = Awaited<ReturnType<typeof startWithOrders>>;

/** No load changes these orders, so only a migration converts them. */
export const CLOSED_ORDERS = Array.from({ length: 134 }, (_, at) => `closed ${at}`);
export const CLOSED_CENTS = 1_000_000;

/** Starts the first release, and stores the closed orders. */
export async function startWithOrders() {
  const cluster = await createTestCluster({ releases: RELEASES, timeout: 60_000 });
  await cluster.settled();
  await Promise.all(CLOSED_ORDERS.map((id) => cluster.nodes[0]!.app.add(id, CLOSED_CENTS)));
  return cluster;
}

/** Deploys a release to the first node. That node then leads one shard, and the second the other. */
export async function deployCanary(cluster: Cluster, release: ReleaseName): Promise<void> {
  const canary = cluster.nodes[0]!;
  await cluster.deploy(canary, release);
  await cluster.settled();
  for (const [at, { name }] of (await canary.kv.shards("orders")).entries()) {
    const leader = cluster.nodes[at]!;
    await cluster.waitFor(`${leader.name} to lead ${name}`, async () => {
      await canary.fleet.admin.transferLeader(name, leader.name);
      return (await cluster.leaderOf(name)) === leader;
    });
  }
}
