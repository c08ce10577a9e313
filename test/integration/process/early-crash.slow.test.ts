/** The first command of a new cluster outlives the node that took it. */
import { expect, it } from "vitest";
import { eventually } from "../node/support/waiting.ts";
import { clusterOf, leaderOf, type ProcessNode } from "./support/cluster.ts";

it("a new cluster survives a leader crash right after its first command", async () => {
  const nodes = await clusterOf(3);
  await Promise.all(nodes.map((node) => node.activate()));
  // Concurrently, because placement does not wait for a node that binds a second late.
  await Promise.all(nodes.map((node) => node.call("open", "counts", { maxShards: 1 })));
  expect(await nodes[0]?.call("kv.command", "counts", "key", { ballast: "" })).toBe(1);
  const leader = await leaderOf(nodes, "counts_0");
  await leader.kill();
  const [first, second] = nodes.filter((node) => node !== leader) as [ProcessNode, ProcessNode];
  expect(await first.call("kv.command", "counts", "key", { ballast: "" })).toBe(2);
  expect(await second.call("kv.query", "counts", "key", "get")).toBe(2);
  // The cluster's own groups serve as well: a further keyspace can be registered.
  await eventually("another keyspace", () =>
    first.call("open", "more", { maxShards: 1 }).then(
      () => true,
      () => false,
    ),
  );
});
