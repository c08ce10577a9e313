/** A restarted node that cannot catch up in one group because that group has no majority. */
import { expect, it, vi } from "vitest";
import type { RaftKVNode } from "../../../../ts/index.ts";
import { letters, write } from "../support/bulk-data.ts";
import { freeAddresses, waitForActiveNodes } from "../support/cluster.ts";
import { coreOf } from "../support/internals.ts";
import { openNode, scratchDirectory } from "../support/nodes.ts";
import { waitForPlacement } from "../support/placement.ts";
import { ThrottlingProxy } from "../support/throttling-proxy.ts";
import { eventually } from "../support/waiting.ts";

/**
 * Starts five nodes behind throttling proxies. All replicate "all". One member of "kv" is then
 * closed, and `peers` are its other members.
 */
async function withOneAway(replicas: number) {
  const listens = await freeAddresses(5);
  const proxies = await Promise.all(listens.map((listen) => ThrottlingProxy.start(listen)));
  const seeds = proxies.map(({ address }) => address);
  const directories = seeds.map(() => scratchDirectory());
  const open = async (at: number) => {
    const node = await openNode({
      ...{ seeds, listen: listens[at], advertise: seeds[at], dataDir: directories[at] },
      ...{ heartbeatInterval: 500, electionTimeout: 2_000, balancingInterval: 50 },
      durability: "buffered",
    });
    await node.kv.openKeyspace("all", letters, null, { maxShards: 1 }, { replicas: 5 });
    return node;
  };
  const nodes = await Promise.all(seeds.map((_, at) => open(at)));
  await waitForActiveNodes(nodes, 5);
  for (const { kv } of nodes) {
    await kv.openKeyspace("kv", letters, null, { maxShards: 1 }, { replicas });
  }
  await waitForPlacement(nodes);
  const holds = (node: RaftKVNode) =>
    coreOf(node).group("kv_0")?.members.includes(coreOf(node).nodeId);
  const [away, ...peers] = nodes.filter(holds) as [RaftKVNode, ...RaftKVNode[]];
  const [name, at] = [await away.fleet.nodeName(), nodes.indexOf(away)];
  await away.close();
  const other = nodes.find((node) => node !== away && !peers.includes(node)) as RaftKVNode;
  return { name, peers, other, proxy: proxies[at] as ThrottlingProxy, comeBack: () => open(at) };
}

it("a lagging node can lead other groups once its lagging group stops making progress", async () => {
  const { name, peers, other, proxy, comeBack } = await withOneAway(3);
  await write(other, [0, 64], "a");
  proxy.allow(0);
  const isBack = vi.fn();
  const back = comeBack().finally(isBack);
  await proxy.trickle(() => isBack.mock.calls.length > 0);
  const since = performance.now();
  await proxy.trickle(() => performance.now() - since > 14_000);
  // The leader stays in contact however long the snapshot transfer takes.
  const { engine } = coreOf(await back);
  expect(engine.statistics()).toMatchObject({ groupsStranded: 0 });
  await Promise.all(peers.map((node) => node.close()));
  proxy.allow(Number.POSITIVE_INFINITY);
  await expect.poll(() => engine.statistics()).toMatchObject({ groupsStranded: 1 });
  await expect(other.fleet.admin.transferLeader("all_0", name)).resolves.toBeDefined();
});

it("a node counts towards other groups' majorities although one of its groups has no leader", async () => {
  const { peers, other, comeBack } = await withOneAway(2);
  await Promise.all(peers.map((node) => node.close()));
  const back = await comeBack();
  const name = await other.fleet.nodeName();
  await expect.poll(async () => (await other.fleet.admin.safeToStop(name)).reasons).toEqual([]);
  const reasons = (await back.fleet.readiness()).reasons.join();
  expect(reasons).toMatch(/1 group of this node cannot reach a leader/);
  expect(reasons).not.toMatch(/do not stop another node/);
  await eventually("another node to be ready", async () => (await other.fleet.readiness()).ready);
});
