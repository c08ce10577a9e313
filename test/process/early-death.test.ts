/** The first command of a new cluster outlives the node that took it. */
import { expect, it } from "vitest";
import { eventually } from "../node/support/waiting.ts";
import { clusterOf, leaderOf, type ProcessNode } from "./support/cluster.ts";

it("serves on when a leader dies right after the first command of its cluster", async () => {
  const nodes = await clusterOf(3);
  await Promise.all(nodes.map((node) => node.activate()));
  // At the same moment: who brings its code a second later than the others is not waited for.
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
