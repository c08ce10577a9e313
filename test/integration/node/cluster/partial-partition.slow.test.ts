/** Two nodes cannot reach each other, while a third reaches both. */
import { expect, it } from "vitest";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { expectCode } from "../support/errors.ts";
import { counterModule } from "../support/modules.ts";

it("all nodes are served during a partial partition because the fully connected node leads", async () => {
  const cluster = await createTestCluster({
    start: ({ kv }) => kv.openKeyspace("counts", counterModule, null, { maxShards: 4 }),
  });
  try {
    await cluster.settled();
    const [left, right, third] = cluster.nodes as [TestNode, TestNode, TestNode];
    const { admin } = third.fleet;
    await admin.transferLeader("RaftFleet.Fleet", left.name);
    await admin.transferLeader("RaftKV.Keyspaces", right.name);
    await admin.transferLeader("counts_0", left.name);
    cluster.partition([left], [right]);
    const patient = { retry: 12 };
    expect(await right.kv.command("counts", "a", "add", patient)).toBe(1);
    expect(await left.kv.command("counts", "b", "add", patient)).toBe(1);
    await cluster.split("counts");
    for (const { kv } of cluster.nodes)
      expect(await kv.query("counts", "a", "get", patient)).toBe(1);
    const { problems } = await admin.status();
    for (const { name } of [left, right]) {
      expect(problems).toContain(
        `node ${name} is partitioned from some nodes but reachable from others`,
      );
    }
    await expectCode(() => admin.transferLeader("counts_0", left.name), "INVALID_ARGUMENT");
  } finally {
    await cluster.close();
  }
});
