/** Runs the nodes of a cluster in this process, connected by real sockets. */
import type { NodeOptions, RaftKVNode } from "../../../../ts/index.ts";
import { freeAddresses } from "../../../../ts/tools/testing/cluster/ports.ts";
import { newNode } from "./nodes.ts";
import { eventually } from "./waiting.ts";

export { freeAddresses };

/** Intervals short enough for a test to see groups move. */
export const QUICK_CLUSTER: NodeOptions = {
  heartbeatInterval: 100,
  electionTimeout: 400,
  balancingInterval: 50,
  nodeProbationPeriod: 0,
};

/**
 * Starts nodes concurrently with the same seeds, assigning zones "a", "b" and "c" round-robin.
 * Nodes are diskless by default, and the cluster soon replaces a diskless node that closes.
 */
export async function startCluster(
  count: number,
  options: NodeOptions = {},
  dataDir = () => ":memory:",
): Promise<{ nodes: RaftKVNode[]; addresses: string[] }> {
  const addresses = await freeAddresses(count);
  const nodes = addresses.map((listen) =>
    newNode({ ...QUICK_CLUSTER, dataDir: dataDir(), listen, seeds: addresses, ...options }),
  );
  await Promise.all(nodes.map((node, at) => node.fleet.activate("abc"[at % 3] as string)));
  return { nodes, addresses };
}

/** Waits until every node lists `count` active nodes. */
export async function waitForActiveNodes(
  nodes: readonly RaftKVNode[],
  count: number,
): Promise<void> {
  for (const node of nodes) {
    await eventually(`${count} active nodes`, async () => {
      const zones = await node.fleet.activeNodes();
      return Object.values(zones).flat().length === count;
    });
  }
}
