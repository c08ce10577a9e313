/** A leadership transfer that has become impossible fails without waiting for its timeout. */
import { expect, it } from "vitest";
import { createTestCluster, type TestNode } from "../../../ts/tools/testing/index.ts";
import { coreOf } from "../node/support/internals.ts";
import { counterModule } from "../node/support/modules.ts";
import { eventually } from "../node/support/waiting.ts";

it.each([
  ["its group is removed", "NOT_FOUND", ({ kv }: TestNode) => kv.deregisterKeyspace("kv")],
  [
    "its node is no longer a voter",
    "INVALID_ARGUMENT",
    ({ kv }: TestNode) => kv.setKeyspaceOptions("kv", { replicas: 1 }),
  ],
])("a leadership transfer fails when %s", async (_, code, change) => {
  await using cluster = await createTestCluster({ start: ({ kv }) => kv.init() });
  const [node, other] = cluster.nodes as [TestNode, TestNode];
  // The other node lacks the code, and so does not take over.
  await node.kv.openKeyspace("kv", counterModule, null, { maxShards: 1 });
  const group = () => coreOf(node).group("kv_0");
  await eventually("three voters", () => group()?.members.length === 3);
  const failure = node.fleet.admin.transferLeader("kv_0", other.name).catch((error) => error);
  await eventually("the wish", () => group()?.preferred !== undefined);

  await change(node);
  expect(await failure).toMatchObject({ code });
});
