/** A node returns after all the group members it knew have been replaced. */
import { rm } from "node:fs/promises";
import { expect, it } from "vitest";
import {
  createTestCluster,
  type TestCluster,
  type TestNode,
} from "../../../../ts/tools/testing/index.ts";
import { coreOf } from "../support/internals.ts";
import { counterModule } from "../support/modules.ts";

const PATIENT = { retry: 50, retryInterval: 100 };

async function withCounter() {
  return createTestCluster({
    start: ({ kv }) => kv.openKeyspace("kv", counterModule, null, { maxShards: 1 }),
    options: { nodePurgeFailureTimeWindow: 1000 },
  });
}

function cutOff(cluster: TestCluster, away: TestNode): void {
  cluster.partition(
    [away],
    cluster.nodes.filter((node) => node !== away),
  );
}

it("a returning node drops its orphaned replica and calls the shard at its new location", async () => {
  await using cluster = await withCounter();
  const [first, second, away] = cluster.nodes as [TestNode, TestNode, TestNode];
  await cluster.settled();
  await away.kv.command("kv", "key", "add", PATIENT);
  // Without the code it does not become a member again, which would repair its replica.
  coreOf(away).modules.delete("keyspace:kv");
  const { nodeId } = coreOf(away);
  const shard = coreOf(away).group("kv_0")?.id as number;
  cutOff(cluster, away);
  await cluster.waitFor("the node to be purged", () => !coreOf(first).fleet.nodes.has(nodeId));
  const replacement = await cluster.addNode();
  cutOff(cluster, away);
  await replacement.kv.setKeyspaceOptions("kv", { replicas: 1 });
  for (const node of [first, second]) {
    await replacement.fleet.admin.drain(node.name);
    await cluster.waitFor(
      "no replica",
      () => ![...coreOf(node).groups.storedGroups()].includes(shard),
    );
  }

  cluster.heal();
  await cluster.waitFor("the replica to close", () => !coreOf(away).groups.isOpen(shard));
  expect(await away.kv.command("kv", "key", "add", PATIENT)).toBe(2);
});

it.each(["cut off", "killed"])(
  "a node that was %s rejoins a cluster whose nodes have all been replaced",
  async (how) => {
    await using cluster = await withCounter();
    const [first, second, away] = cluster.nodes as [TestNode, TestNode, TestNode];
    await cluster.settled();
    await away.kv.command("kv", "key", "add", PATIENT);
    const { nodeId } = coreOf(away);
    if (how === "killed") await cluster.kill(away);
    else cutOff(cluster, away);
    await cluster.waitFor("the node to be purged", () => !coreOf(second).fleet.nodes.has(nodeId));
    // Another node at the address of a seed.
    await first.fleet.deactivate();
    await first.close();
    await rm(first.dataDir, { recursive: true });
    await cluster.restart(first);
    if (how !== "killed") cutOff(cluster, away);
    await second.fleet.deactivate();

    const restarted = how === "killed" ? cluster.restart(away) : cluster.heal();
    await Promise.all([
      restarted,
      cluster.waitFor("the node to rejoin", () => coreOf(first).fleet.nodes.has(nodeId)),
    ]);
    await cluster.settled();
    expect(await away.kv.command("kv", "key", "add", PATIENT)).toBe(2);
  },
);
