/** Shared groups whose members have different modules. */

import { expect, it } from "vitest";
import type { RaftKVNode } from "../../../../ts/index.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { coreOf } from "../support/internals.ts";
import { groupOf, keepCounting, openCounters, waitForGroups } from "./support.ts";

const opens =
  (...names: string[]) =>
  (node: RaftKVNode) =>
    openCounters(node, names);

it("fails no call while a deployment adds one keyspace and drops another", async () => {
  await using cluster = await createTestCluster({
    releases: { old: opens("kept", "dropped"), new: opens("kept", "added") },
  });
  const [first, second, third] = cluster.nodes as [TestNode, TestNode, TestNode];
  await waitForGroups(first, ["kept", "dropped"], 1);
  await cluster.settled();

  const stopOld = keepCounting(third, ["kept", "dropped"]);
  await cluster.deploy(first, "new");
  const stopNew = keepCounting(first, ["kept", "added"]);
  await cluster.deploy(second, "new");
  await stopOld();
  await cluster.deploy(third, "new");
  await stopNew();
});

it("moves a shard whose module the leader lacks", async () => {
  await using cluster = await createTestCluster({
    releases: {
      both: opens("left", "right", "other"),
      left: opens("left", "other"),
      right: opens("right"),
    },
  });
  const [first, second, third] = cluster.nodes as [TestNode, TestNode, TestNode];
  await waitForGroups(first, ["left", "right", "other"], 1);
  await cluster.settled();
  const group = groupOf(first, "left");
  for (let key = 0; key < 50; key++) await first.kv.command("right", key, "add");

  await cluster.deploy(first, "left");
  await cluster.deploy(second, "left");
  const stop = keepCounting(first, ["left", "other"]);
  await cluster.deploy(third, "right");
  for (let key = 0; key < 50; key++) expect(await third.kv.command("right", key, "add")).toBe(2);
  await stop();

  await waitForGroups(first, ["left", "right"], 2);
  expect(groupOf(first, "left")).toBe(group);
  expect(
    coreOf(first).keyspaces?.directory?.keyspaces.get("right")?.settings.decisions,
  ).toMatchObject([{ kind: "move", text: expect.stringContaining("no voter had its module") }]);
});
