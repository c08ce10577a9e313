/** Probes of nodes whose cluster has lost its majority, or that are behind it. */
import { expect, it } from "vitest";
import type { RaftKVNode, ValuePerKey } from "../../../ts/index.ts";
import { createTestCluster, type TestNode } from "../../../ts/testing/index.ts";
import { allKnow, startCluster } from "../support/cluster.ts";
import { eventually } from "../support/waiting.ts";

it("a node is not ready while its groups reach no majority, also where it led them", async () => {
  const { nodes } = await startCluster(3);
  await allKnow(nodes, 3);
  for (const node of nodes) {
    await eventually("a node that is ready", async () => (await node.fleet.readiness()).ready);
  }
  const [left, ...others] = nodes as [RaftKVNode, ...RaftKVNode[]];
  // The one that is closed last hands what it leads over to the one that is left.
  for (const node of others) await node.close();
  const reasons = await eventually("a node that is not ready", async () => {
    const { ready, reasons } = await left.fleet.readiness();
    return ready ? undefined : reasons;
  });
  expect(reasons.join()).toMatch(/RaftFleet\.Fleet, (have no leader|reach no majority)/);
});

const texts: ValuePerKey<string, number, string, null, null, number> = {
  command: (_previous, _size, _key, text) => [null, 1, text, 1],
  query: (text) => [text.length, 1],
};

it.each([
  ["ready", async ({ fleet }: TestNode) => (await fleet.readiness()).ready],
  ["healthy", async ({ fleet }: TestNode) => (await fleet.admin.status()).healthy],
])("a node that comes back is %s only when it has what it missed", async (what, isSo) => {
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
  await eventually(what, () => isSo(away));
  expect(await lengthThere()).toBe(text.length);
});
