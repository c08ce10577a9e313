/** How the admin API reports failed nodes. */
import { expect, test, vi } from "vitest";
import type { RaftKVNode } from "../../../ts/index.ts";
import { QUICK_CLUSTER, startCluster, waitForActiveNodes } from "../node/support/cluster.ts";
import { coreOf } from "../node/support/internals.ts";
import { counterModule } from "../node/support/modules.ts";
import { newNode, scratchDirectory } from "../node/support/nodes.ts";
import { cutOff, waitForPlacement } from "../node/support/placement.ts";
import { eventually } from "../node/support/waiting.ts";

function waitUntilUnreachable(by: RaftKVNode, id: number): Promise<unknown> {
  return eventually("a node to be unreachable", () =>
    coreOf(by).controller.unreachableNodes().has(id),
  );
}

test("an address resolves to the running node, not its predecessor that lost the disk", async () => {
  const { nodes, addresses } = await startCluster(3, {}, scratchDirectory);
  await waitForActiveNodes(nodes, 3);
  await waitForPlacement(nodes);
  const [first, lost] = nodes as [RaftKVNode, RaftKVNode];
  const listen = addresses[1] as string;
  const { nodeId } = coreOf(lost);
  await lost.close();
  const next = newNode({ ...QUICK_CLUSTER, dataDir: scratchDirectory(), listen, seeds: addresses });
  await next.fleet.activate("b");
  const name = await next.fleet.nodeName();
  await waitUntilUnreachable(first, nodeId);
  await eventually("the new node", async () => {
    return (await first.fleet.admin.safeToStop(listen)).node === name;
  });
  expect(coreOf(first).fleet.nodes.has(nodeId)).toBe(true);
});

test("an unreachable leader is not reported, even if no successor can be elected", async () => {
  const { nodes } = await startCluster(3, {}, scratchDirectory);
  await Promise.all(nodes.map((node) => node.kv.init()));
  for (const node of nodes) await node.kv.openKeyspace("kv", counterModule, null, { maxShards: 1 });
  await waitForPlacement(nodes);
  const { follower, leader } = await eventually("a leader", () => {
    const replicaOf = (node: RaftKVNode) =>
      coreOf(node).host.replica(coreOf(node).group("kv_0")?.id as number);
    const follower = nodes.find((node) => replicaOf(node)?.isServed && !replicaOf(node)?.leading);
    return follower !== undefined && { follower, leader: replicaOf(follower)?.leader as number };
  });
  const others = nodes.filter((node) => node !== follower);
  cutOff(follower, others);
  await waitUntilUnreachable(follower, leader);
  expect(await follower.fleet.admin.shards("kv")).toMatchObject([{ leader: null }]);
  cutOff(follower, []);
});

test("no other node is safe to stop while one catches up, however small its lag per group", async () => {
  const { nodes } = await startCluster(3, {});
  await waitForActiveNodes(nodes, 3);
  await waitForPlacement(nodes);
  const [other, back] = nodes as [RaftKVNode, RaftKVNode];
  const ask = async ({ fleet }: RaftKVNode) => other.fleet.admin.safeToStop(await fleet.nodeName());
  const { engine } = coreOf(back);
  const counted = { ...engine.statistics(), groupsCatchingUp: 1 };
  const behind = vi.spyOn(engine, "statistics").mockReturnValue(counted);
  await eventually("that it may stop itself", async () => (await ask(back)).safe);
  expect(await ask(other)).toMatchObject({ safe: false });
  behind.mockRestore();
  await eventually("that another may", async () => (await ask(other)).safe);
});
