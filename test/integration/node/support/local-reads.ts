/** Drives followers until they hold read leases. */
import type { RaftKVNode } from "../../../../ts/index.ts";
import type { TestCluster, TestNode } from "../../../../ts/tools/testing/index.ts";
import { followerReadsOf } from "./metrics.ts";
import { eventually } from "./waiting.ts";

/** Reads per poll: enough for a lease even if the machine is busy or the shard is written. */
const BURST = 100;

/**
 * Repeats `read` until all reads of one burst have `outcome` on `node`, and none has another. It
 * takes a while to get a lease, and a busy machine can end one at any time.
 */
export async function readUntil(
  outcome: string,
  node: Pick<RaftKVNode, "fleet">,
  keyspace: string,
  read: () => Promise<unknown>,
): Promise<void> {
  const counts = async () => followerReadsOf(await node.fleet.metrics(), keyspace);
  await eventually(`reads of ${keyspace} with the outcome ${outcome}`, async () => {
    const before = await counts();
    await Promise.all(Array.from({ length: BURST }, read));
    const grown = Object.entries(await counts()).filter(([name, count]) => count !== before[name]);
    return grown.map(([name]) => name).join() === outcome;
  }).catch(async (error: Error) => {
    throw new Error(`${error.message}: ${JSON.stringify(await counts())}`);
  });
}

/** The leader and the followers of a keyspace's first shard, once balancing has finished. */
export async function rolesOf(cluster: TestCluster, keyspace: string) {
  await cluster.settled();
  const leader = await cluster.leaderOf(`${keyspace}_0`);
  const [follower, other] = cluster.nodes.filter((node) => node !== leader) as [TestNode, TestNode];
  return { leader, follower, other };
}
