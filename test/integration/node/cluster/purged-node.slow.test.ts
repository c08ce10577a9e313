/** Calls on a purged node while it rejoins its cluster. */
import { join } from "node:path";
import { expect, it, vi } from "vitest";
import { DIRECTORY_NAME } from "../../../../ts/cluster/directory/state.ts";
import {
  createTestCluster,
  type TestCluster,
  type TestNode,
} from "../../../../ts/tools/testing/index.ts";
import { coreOf } from "../support/internals.ts";
import { counterModule } from "../support/modules.ts";
import { scratchDirectory } from "../support/nodes.ts";

const POLICY = { maxShards: 1 };
const PATIENT = { retry: 50, retryInterval: 100 };

/** Starts a cluster that has purged one node, which is still partitioned. */
async function withLostNode() {
  const cluster = await createTestCluster({
    start: ({ kv }) => kv.openKeyspace("kv", counterModule, null, POLICY),
    options: { nodePurgeFailureTimeWindow: 1000 },
  });
  const [first, second, lost] = cluster.nodes as [TestNode, TestNode, TestNode];
  try {
    await cluster.settled();
    cluster.partition([lost], [first, second]);
    await cluster.waitFor("the node to be purged", () => isDropped(lost, first));
  } catch (error) {
    await cluster.close();
    throw error;
  }
  return { cluster, first, lost, [Symbol.asyncDispose]: () => cluster.close() };
}

function isDropped({ name }: TestNode, seenBy: TestNode): boolean {
  return [...coreOf(seenBy).fleet.nodes.values()].every((node) => node.name !== name);
}

/**
 * Heals the partition, but delays the node's directory replica until another node has answered a
 * directory command for it.
 */
async function returnsWithoutDirectory(cluster: TestCluster, node: TestNode): Promise<void> {
  const core = coreOf(node);
  const { engine, groups, calls, command } = core;
  const { callAddress } = calls;
  const { bindGroup } = engine;
  const id = core.group(DIRECTORY_NAME)?.id as number;
  let isAnswered = false;
  vi.spyOn(engine, "bindGroup").mockImplementation(async (group) => {
    if (group === id) await cluster.waitFor("an answer", () => isAnswered);
    return bindGroup.call(engine, group);
  });
  // The node would keep its replica if it were readmitted before learning of its removal.
  vi.spyOn(calls, "callAddress").mockImplementation(async (...call) => {
    await cluster.waitFor("the replica to close", () => isAnswered || !groups.isOpen(id));
    return callAddress.apply(calls, call);
  });
  cluster.heal();
  await cluster.waitFor("the node to rejoin", () => !groups.isOpen(id) && core.host.replica(id));
  vi.spyOn(core, "command").mockImplementation(async (group, argument, call) => {
    const reply = await command.call(core, group, argument, call);
    // Ignore the periodic statistics reports.
    isAnswered ||= group === id && !Object(argument).shards?.length;
    return reply;
  });
}

it("a rejoining node backs up keyspaces that were registered in its absence", async () => {
  await using scene = await withLostNode();
  const { cluster, first, lost } = scene;
  await first.kv.openKeyspace("later", counterModule, null, POLICY);
  await first.kv.command("later", "key", "add", PATIENT);
  await returnsWithoutDirectory(cluster, lost);
  const { keyspaces } = await lost.fleet.admin.backup(join(scratchDirectory(), "backup"));
  expect(keyspaces).toMatchObject([{ name: "kv" }, { name: "later", keys: 1 }]);
});

it("a node deactivated while rejoining leaves the cluster", async () => {
  await using scene = await withLostNode();
  const { cluster, first, lost } = scene;
  const { engine, nodeId } = coreOf(lost);
  const { setCluster } = engine;
  const left = new Promise<void>((resolve) => {
    // The fleet has just admitted the node, but its own replica does not show that yet.
    vi.spyOn(engine, "setCluster").mockImplementationOnce((id) => {
      resolve(lost.fleet.deactivate());
      return setCluster.call(engine, id);
    });
  });
  cluster.heal();
  await left;
  // A no-op command returns once this node's fleet state is up to date.
  await coreOf(first).fleetCommand({ type: "balance", limit: 0 });
  expect(coreOf(first).fleet.nodes.get(nodeId)?.state).not.toBe("active");
  expect(await lost.kv.command("kv", "key", "add", PATIENT)).toBe(1);
});
