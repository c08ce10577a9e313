/** Shard leadership is balanced across nodes while calls continue. */
import { expect, it } from "vitest";
import { SPREAD_AFTER_MS } from "../../../../ts/cluster/planner/planner.ts";
import type { ValuePerKey } from "../../../../ts/index.ts";
import { startCluster } from "../support/cluster.ts";
import { coreOf } from "../support/internals.ts";
import { groupsOf, waitForPlacement } from "../support/placement.ts";
import { eventually } from "../support/waiting.ts";

const counters: ValuePerKey<number, number, null, number, null, number> = {
  command: (count = 0) => [count + 1, 1, count + 1, 1],
  query: (count) => [count, 1],
};

it("three shards that one node leads get a leader each", async () => {
  const { nodes } = await startCluster(3);
  await Promise.all(nodes.map(({ kv }) => kv.init()));
  for (const { kv } of nodes)
    await kv.openKeyspace("kv", counters, null, { minShards: 3, maxShards: 3 });
  await waitForPlacement(nodes);
  const first = nodes[0]!;
  const core = coreOf(first);
  const shards = groupsOf(first).map(({ name }) => name);
  for (const name of shards)
    await core.fleetCommand({ type: "preferLeader", name, node: core.nodeId, spreads: true });
  await waitForPlacement(nodes);
  let rounds = 0;
  const isSpread = async () => {
    const counts = Array.from({ length: 30 }, (_, key) => first.kv.command("kv", key, null));
    expect(new Set(await Promise.all(counts))).toEqual(new Set([++rounds]));
    const leaders = await Promise.all(shards.map((name) => first.fleet.whereisLeader(name)));
    return new Set(leaders.filter(Boolean)).size === 3;
  };
  await eventually("three leaders", isSpread, 3 * SPREAD_AFTER_MS);
  expect(rounds).toBeGreaterThan(1);
});
