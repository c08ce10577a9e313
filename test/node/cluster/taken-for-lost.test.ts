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
  const { engine, groups, command } = core;
  const { bindGroup } = engine;
  const id = core.group(DIRECTORY_NAME)?.id as number;
  let isAnswered = false;
  vi.spyOn(engine, "bindGroup").mockImplementation(async (group) => {
    if (group === id) await cluster.waitFor("an answer", () => isAnswered);
    return bindGroup.call(engine, group);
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
