/** Reads count toward a shard's load even if its leader's JavaScript never sees them. */
import { setTimeout as sleep } from "node:timers/promises";
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from "vitest";
import type { ShardSample } from "../../../ts/cluster/resharding/reporter.ts";
import { openStore } from "../../../ts/index.ts";
import { NodeReporterPorts } from "../../../ts/node/wiring/reporter-ports.ts";
import { createTestCluster, type TestCluster } from "../../../ts/tools/testing/index.ts";
import { rolesOf } from "../node/support/local-reads.ts";
import { eventually } from "../node/support/waiting.ts";
import { newClient } from "./members.ts";

let cluster: TestCluster;
beforeAll(async () => {
  cluster = await createTestCluster({
    options: { balancingInterval: 3_600_000 },
  });
});
afterAll(() => cluster.close());

// Frequent reads get a lease, and rare ones go to the leader's engine.
it.each([
  ["engine", 1, 40],
  ["client", 1_000, 30_000],
  ["follower", 1_000, 30_000],
])("counts the reads that the %s answers", async (name, readsAtOnce, readsMin) => {
  const members = [];
  for (const { kv } of cluster.nodes) members.push(await openStore({ kv, name }));
  const { follower } = await rolesOf(cluster, name);
  const { kv } = await newClient(cluster.nodes.map(({ address }) => address));
  const store = name === "follower" ? members[follower.index]! : await openStore({ kv, name });
  await store.set("key", 1);
  const samples = vi.spyOn(NodeReporterPorts.prototype, "takeFigures");
  onTestFinished(() => samples.mockRestore());
  const counted = () =>
    samples.mock.results
      .flatMap(({ value }) => value as ShardSample[])
      .reduce((sum, { keyspace, load }) => sum + (keyspace === name ? load : 0), 0);
  let reads = 0;
  const read = async (count: number) => {
    await Promise.all(Array.from({ length: count }, () => store.get("key")));
    reads += count;
    await sleep(30);
  };
  while (reads < readsMin) await read(readsAtOnce);
  // A lease holder passes its count on during a later read.
  await eventually("the load", () => read(1).then(() => counted() > reads / 2));
  expect(counted()).toBeLessThan(1.5 * reads);
});
