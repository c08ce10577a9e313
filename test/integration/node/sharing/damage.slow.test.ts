/** Damage to one shard's snapshot spares the other shards of its group. */

import { readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import type { RaftKVNode } from "../../../../ts/index.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { add, counters, KEYS, MEMORY, textOf } from "../support/counters.ts";
import { coreOf } from "../support/internals.ts";
import { eventually } from "../support/waiting.ts";
import { keepCounting, openCounters, settledLeader, waitForGroups } from "./support.ts";

const options = { memory: MEMORY, logger: null };

async function start(node: RaftKVNode): Promise<void> {
  await openCounters(node, ["healthy"]);
  await node.kv.bindKeyspace("kv", counters);
}

/** Fills "kv" until every member has a snapshot of it. Returns a function that lists a member's. */
async function fill(nodes: readonly TestNode[]): Promise<(node: TestNode) => string[]> {
  const [first] = nodes as [TestNode];
  await first.kv.openKeyspace("kv", counters);
  await waitForGroups(first, ["healthy", "kv"], 1);
  await first.kv.command("healthy", "early", "add");
  await add(first, Array.from(Array(KEYS).keys()), 1);
  const prefix = `${coreOf(first).group("kv_0")?.id}-`;
  const filesOf = ({ dataDir }: TestNode) =>
    readdirSync(join(dataDir, "snapshots"))
      .filter((name) => name.startsWith(prefix) && !name.includes(".writing"))
      .map((name) => join(dataDir, "snapshots", name));
  await eventually("snapshots", () => nodes.every((node) => filesOf(node).length > 0));
  await first.kv.command("healthy", "late", "add");
  return filesOf;
}

it("a single node loses only the damaged shard", async () => {
  await using cluster = await createTestCluster({ nodes: 1, options, start });
  const [node] = cluster.nodes as [TestNode];
  const filesOf = await fill(cluster.nodes);
  await cluster.kill(node);
  for (const file of filesOf(node)) writeFileSync(file, "damaged");
  await cluster.restart(node);

  for (const key of ["early", "late"]) expect(await node.kv.command("healthy", key, "add")).toBe(2);
  await expect(node.kv.query("kv", "key-0", null)).rejects.toMatchObject({
    code: "DATA_CORRUPTED",
  });
  await node.kv.deregisterKeyspace("kv");
  await node.kv.openKeyspace("kv", counters);
  expect(await add(node, [0], 1)).toEqual(new Set([1]));
  expect(await node.kv.query("healthy", "late", "get")).toBe(2);
});

it("a member rebuilds only the damaged shard, and no call on another fails", async () => {
  await using cluster = await createTestCluster({ options, start });
  const filesOf = await fill(cluster.nodes);
  const damaged = await settledLeader(cluster, "kv_0");
  const stop = keepCounting(cluster.nodes.find((node) => node !== damaged) as TestNode, [
    "healthy",
  ]);
  await cluster.kill(damaged);
  for (const file of filesOf(damaged)) writeFileSync(file, "damaged");
  await cluster.restart(damaged);

  // It leads again once it can serve both shards.
  await eventually("the repair", async () => (await cluster.leaderOf("kv_0")) === damaged);
  await stop();
  expect(await damaged.kv.query("kv", "key-0", null)).toBe(textOf(1));
  expect(await damaged.kv.shards("kv")).toMatchObject([{ keys: KEYS }]);
});
