/** A node that was away until others took its place, and is called while it comes back. */
import { join } from "node:path";
import { expect, it, vi } from "vitest";
import { DIRECTORY_NAME } from "../../../ts/directory/state.ts";
import { createTestCluster, type TestCluster, type TestNode } from "../../../ts/testing/index.ts";
import { coreOf } from "../support/checksums.ts";
import { counterModule } from "../support/modules.ts";
import { scratchDirectory } from "../support/nodes.ts";

const POLICY = { maxShards: 1 };
const PATIENT = { retry: 50, retryInterval: 100 };

/** A cluster that has dropped one of its nodes, which is still cut off. */
async function withLostNode() {
  const cluster = await createTestCluster({
    start: ({ kv }) => kv.openKeyspace("kv", counterModule, null, POLICY),
    options: { nodePurgeFailureTimeWindow: 1000 },
  });
  const [first, second, lost] = cluster.nodes as [TestNode, TestNode, TestNode];
  try {
    await cluster.settled();
    cluster.partition([lost], [first, second]);
    await cluster.waitFor("a smaller fleet", () => isDropped(lost, first));
  } catch (error) {
    await cluster.close();
    throw error;
  }
  return { cluster, first, lost, [Symbol.asyncDispose]: () => cluster.close() };
}

function isDropped({ name }: TestNode, seenBy: TestNode): boolean {
  return [...coreOf(seenBy).fleet.nodes.values()].every((node) => node.name !== name);
}

/** Lets a node come back, which opens the directory only once others have answered in its place. */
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
  // It would keep its replica where it is a member again before it hears that it was none.
  vi.spyOn(calls, "callAddress").mockImplementation(async (...call) => {
    await cluster.waitFor("the end of its replica", () => isAnswered || !groups.isOpen(id));
    return callAddress.apply(calls, call);
  });
  cluster.heal();
  await cluster.waitFor("its return", () => !groups.isOpen(id) && core.host.replica(id));
  vi.spyOn(core, "command").mockImplementation(async (group, argument, call) => {
    const reply = await command.call(core, group, argument, call);
    // Statistics are reported at their own times.
    isAnswered ||= group === id && !Object(argument).shards?.length;
    return reply;
  });
}

it("backs up the keyspaces that were registered while it was away", async () => {
  await using scene = await withLostNode();
  const { cluster, first, lost } = scene;
  await first.kv.openKeyspace("later", counterModule, null, POLICY);
  await first.kv.command("later", "key", "add", PATIENT);
  await returnsWithoutDirectory(cluster, lost);
  const { keyspaces } = await lost.fleet.admin.backup(join(scratchDirectory(), "backup"));
  expect(keyspaces).toMatchObject([{ name: "kv" }, { name: "later", keys: 1 }]);
});

it("leaves the cluster when it is deactivated while it joins again", async () => {
  await using scene = await withLostNode();
  const { cluster, first, lost } = scene;
  const { engine, nodeId } = coreOf(lost);
  const { setCluster } = engine;
  const left = new Promise<void>((resolve) => {
    // The fleet has just taken it in, and it has yet to hear of that from its own replica.
    vi.spyOn(engine, "setCluster").mockImplementationOnce((id) => {
      resolve(lost.fleet.deactivate());
      return setCluster.call(engine, id);
    });
  });
  cluster.heal();
  await left;
  // A command that changes nothing comes back once the fleet's state there is the present one.
  await coreOf(first).fleetCommand({ type: "balance", limit: 0 });
  expect(coreOf(first).fleet.nodes.get(nodeId)?.state).not.toBe("active");
  expect(await lost.kv.command("kv", "key", "add", PATIENT)).toBe(1);
});
