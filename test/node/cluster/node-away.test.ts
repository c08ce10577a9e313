/** What programs and operators ask for while nodes are away works, or fails with what is true. */
import { afterEach, expect, it, vi } from "vitest";
import { createTestCluster, type TestNode } from "../../../ts/testing/index.ts";
import { counterModule } from "../support/modules.ts";
import { sumModule } from "../support/placement.ts";

const POLICY = { maxShards: 1 };

afterEach(() => {
  vi.restoreAllMocks();
});

it("gives no new group a majority that needs a node which has just died", async () => {
  const cluster = await createTestCluster();
  try {
    await cluster.settled();
    const [first, second, dead] = cluster.nodes as [TestNode, TestNode, TestNode];
    await cluster.kill(dead);
    for (const { fleet } of [first, second]) {
      // Long before the fleet is told.
      await cluster.waitFor("a loss", async () => dead.name in (await fleet.unreachableNodes()));
    }
    const names = ["a", "b", "c", "d"];
    const added = names.map(async (name) => {
      await first.fleet.addConsensusGroup(name, 2, { module: sumModule });
      return first.fleet.command(name, "add");
    });
    const opened = names.map(async (name) => {
      await second.kv.openKeyspace(name, counterModule, null, POLICY, { replicas: 2 });
      return second.kv.command(name, "key", "add");
    });
    expect(await Promise.all([...added, ...opened])).toEqual(Array(8).fill(1));
  } finally {
    await cluster.close();
  }
});
