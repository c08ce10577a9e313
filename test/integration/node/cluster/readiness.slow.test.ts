/** Readiness and health of nodes that lag or whose cluster has lost its majority. */
import { expect, it } from "vitest";
import type { RaftKVNode, ValuePerKey } from "../../../../ts/index.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { startCluster, waitForActiveNodes } from "../support/cluster.ts";
import { sumModule } from "../support/placement.ts";
import { eventually, sleep } from "../support/waiting.ts";

const QUIESCENT_AFTER_MS = 12_000;

it("a node is not ready while its groups lack a majority, even if it led them", async () => {
  const { nodes } = await startCluster(3);
  await waitForActiveNodes(nodes, 3);
  for (const node of nodes) {
    await eventually("a node that is ready", async () => (await node.fleet.readiness()).ready);
  }
  const [left, ...others] = nodes as [RaftKVNode, ...RaftKVNode[]];
  // The last node to close transfers its leadership to the remaining one.
  for (const node of others) await node.close();
  const reasons = await eventually("a node that is not ready", async () => {
    const { ready, reasons } = await left.fleet.readiness();
    return ready ? undefined : reasons;
  });
  expect(reasons.join()).toMatch(/RaftFleet\.Fleet, (ha(s|ve) no leader|cannot reach a quorum)/);
});

const texts: ValuePerKey<string, number, string, null, null, number> = {
  command: (_previous, _size, _key, text) => [null, 1, text, 1],
  query: (text) => [text.length, 1],
};

it.each([
  ["ready", async ({ fleet }: TestNode) => (await fleet.readiness()).ready],
  ["healthy", async ({ fleet }: TestNode) => (await fleet.admin.status()).healthy],
])("a restarted node is %s only after it has caught up", async (what, probe) => {
  await using cluster = await createTestCluster({
    nodes: 3,
    start: async ({ kv }) => {
      await kv.init();
      await kv.openKeyspace("texts", texts, null, { maxShards: 1 });
    },
  });
  const [{ kv }, away] = cluster.nodes as [TestNode, TestNode];
  const [last, text] = [1_000, "x".repeat(100_000)];
  const lengthThere = () => away.kv.query("texts", last, null, { consistency: "stale" });
  await kv.command("texts", last, "old");
  await eventually("a replica", async () => (await lengthThere()) === 3);
  await cluster.kill(away);
  for (let key = 0; key <= last; key++) await kv.command("texts", key, text);
  await cluster.restart(away);
  await eventually(what, () => probe(away));
  expect(await lengthThere()).toBe(text.length);
});

it.each([1, 3])(
  "%i nodes become ready with quiescent, removed and unbound shards",
  async (nodes) => {
    let names = ["asleep", "unopened", "removed", "merged"];
    await using cluster = await createTestCluster({
      nodes,
      start: async ({ kv, fleet }) => {
        await kv.init();
        for (const name of names) await kv.openKeyspace(name, texts, null, { maxShards: 2 });
        if (names.includes("unopened")) await fleet.bindGroupModule("sum", sumModule);
      },
    });
    const [first, away = first] = cluster.nodes as [TestNode, TestNode?];
    const getsReady = ({ fleet }: TestNode) =>
      eventually("a node that is ready", async () => (await fleet.readiness()).ready);
    await first.fleet.addConsensusGroup("sum", 3, { module: sumModule });
    for (const name of names) await first.kv.command(name, 0, "text");
    await first.kv.command("merged", 1, "text");
    await cluster.split("merged");
    names = ["asleep", "merged"];
    if (away !== first) {
      await cluster.kill(away);
      await first.kv.deregisterKeyspace("removed");
      await cluster.merge("merged");
      await sleep(QUIESCENT_AFTER_MS);
      await cluster.restart(away);
      await getsReady(away);
    }
    await Promise.all(cluster.nodes.map((node) => cluster.kill(node)));
    await Promise.all(cluster.nodes.map((node) => cluster.restart(node)));
    for (const node of cluster.nodes) await getsReady(node);
  },
);
