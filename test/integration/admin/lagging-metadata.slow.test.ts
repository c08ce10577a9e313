/** Admin operations on a node whose copy of the cluster metadata is behind. */
import { expect, test, vi } from "vitest";
import { AdminFunctions } from "../../../ts/admin/admin.ts";
import type { RaftKVNode } from "../../../ts/index.ts";
import { startCluster, waitForActiveNodes } from "../node/support/cluster.ts";
import { expectCode } from "../node/support/errors.ts";
import { lifecycleOf } from "../node/support/internals.ts";
import { counterModule } from "../node/support/modules.ts";
import { cutOff, waitForPlacement } from "../node/support/placement.ts";

/**
 * Captures a node's metadata. Each `admin` that the result returns sees the captured state of a
 * system group until it sends a command to that group, as a lagging replica would.
 */
function captureMetadata(node: RaftKVNode, unknownNode: string): () => AdminFunctions {
  const captured = lifecycleOf(node).adminPorts();
  const directory = captured.directory();
  const nodes = new Map([...captured.fleet().nodes].filter(([, { name }]) => name !== unknownNode));
  const fleet = { ...captured.fleet(), nodes };
  return () => {
    const current = lifecycleOf(node).adminPorts();
    const ports = lifecycleOf(node).adminPorts();
    const fleetCommand = vi.spyOn(ports, "fleetCommand");
    const directoryCommand = vi.spyOn(ports, "directoryCommand");
    ports.fleet = () =>
      fleetCommand.mock.settledResults[0]?.type === "fulfilled" ? current.fleet() : fleet;
    ports.directory = () =>
      directoryCommand.mock.settledResults[0]?.type === "fulfilled"
        ? current.directory()
        : directory;
    return new AdminFunctions(
      () => ports,
      (options) => node.fleet.recoverGroups(options),
    );
  };
}

async function initializedCluster(): Promise<[RaftKVNode, RaftKVNode, RaftKVNode]> {
  const { nodes } = await startCluster(3);
  await waitForActiveNodes(nodes, 3);
  for (const node of nodes) await node.kv.init();
  return nodes as [RaftKVNode, RaftKVNode, RaftKVNode];
}

test("operations find a node, group, keyspace or shard that is new to this node", async () => {
  const nodes = await initializedCluster();
  const name = await nodes[2].fleet.nodeName();
  const lagging = captureMetadata(nodes[1], name);
  for (const { kv } of nodes) await kv.openKeyspace("new", counterModule, null, { maxShards: 2 });
  await waitForPlacement(nodes);

  expect(await lagging().shards("new")).toMatchObject([{ name: "new_0" }]);
  expect(await lagging().verify("new_0")).toMatchObject({ groups: [{ group: "new_0" }] });
  expect(await lagging().safeToStop(name)).toMatchObject({ node: name });
  expect(await lagging().drain(name, { undo: true })).toMatchObject({ node: name });
  expect(await lagging().transferLeader("new_0", name)).toEqual({ group: "new_0", leader: name });
  const { to } = await lagging().split("new_0");
  expect(await lagging().merge(to)).toEqual({ from: to, to: "new_0" });
});

test("an unknown name is reported as such when the node cannot catch up", async () => {
  const [first, ...others] = await initializedCluster();
  cutOff(first, others);
  const { admin } = first.fleet;
  await Promise.all([
    expectCode(() => admin.safeToStop("absent"), "NOT_FOUND"),
    expectCode(() => admin.verify("absent"), "NOT_FOUND"),
    expectCode(() => admin.shards("absent"), "NO_SUCH_KEYSPACE"),
    expectCode(() => admin.split("absent_0"), "NO_SUCH_SHARD"),
  ]);
});
