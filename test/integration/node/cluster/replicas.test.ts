/** Changing the replication factor of shards and groups while they serve. */
import { expect, it } from "vitest";
import type { RaftKVError, RaftKVNode } from "../../../../ts/index.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { startCluster } from "../support/cluster.ts";
import { counterModule, registerModule } from "../support/modules.ts";
import { cutOff, groupsOf, leadsFleet, sumModule, waitForPlacement } from "../support/placement.ts";
import { eventually } from "../support/waiting.ts";

const POLICY = { maxShards: 4, minShards: 1 };

/** Waits until each shard has `count` voters. */
function voters({ kv }: Pick<RaftKVNode, "kv">, count: number) {
  return eventually(`${count} replicas of each shard`, async () => {
    const shards = await kv.shards("kv");
    return shards.every(({ members }) => members.length === count) && shards;
  });
}

it("a new replication factor applies to groups, existing shards and later shards", async () => {
  const open = ({ kv }: Pick<RaftKVNode, "kv">) =>
    kv.openKeyspace("kv", counterModule, null, POLICY, { replicas: 1 });
  await using cluster = await createTestCluster({ start: open });
  const [first, second] = cluster.nodes as [TestNode, TestNode];
  await first.fleet.addConsensusGroup("register", 1, { module: registerModule });
  await voters(first, 1);
  let calls = 0;
  let isCalling = true;
  const caller = (async () => {
    for (; isCalling; calls++) expect(await second.kv.command("kv", "key", "add")).toBe(calls + 1);
  })();

  await second.kv.setKeyspaceOptions("kv", { replicas: 3 });
  await second.fleet.setConsensusGroupOptions("register", { replicas: 2 });
  await voters(first, 3);
  expect(await second.fleet.consensusGroups()).toEqual({ register: 2 });
  await eventually("two replicas of the group", async () => {
    const groups = await first.fleet.admin.groups();
    return groups.find(({ name }) => name === "register")?.members.length === 2;
  });
  for (let at = 0; at < 20; at++) await first.kv.command("kv", at, "add");
  await cluster.split("kv");
  expect((await voters(first, 3)).length).toBe(2);
  await first.kv.setKeyspaceOptions("kv", { replicas: 2 });
  await voters(second, 2);
  isCalling = false;
  await caller;
  expect(await first.kv.query("kv", "key", "get")).toBe(calls);
  const [keyspace] = await first.fleet.admin.keyspaces();
  expect(keyspace?.replicas).toBe(2);

  const codeOf = (call: Promise<unknown>) => call.catch((error: RaftKVError) => error.code);
  const wrong = [undefined, {}, { replicas: 0 }, { replicas: 1.5 }, { replicas: 1, copies: 2 }];
  for (const options of wrong as { replicas: number }[]) {
    expect(await codeOf(first.kv.setKeyspaceOptions("kv", options))).toBe("INVALID_OPTION");
    const ofGroup = first.fleet.setConsensusGroupOptions("register", options);
    expect(await codeOf(ofGroup)).toBe("INVALID_OPTION");
  }
  const missing = first.kv.setKeyspaceOptions("none", { replicas: 2 });
  expect(await codeOf(missing)).toBe("NO_SUCH_KEYSPACE");
  const noGroup = first.fleet.setConsensusGroupOptions("kv_0", { replicas: 2 });
  expect(await codeOf(noGroup)).toBe("NOT_FOUND");
});

it("calls succeed on a node whose planned replica the leader cannot create yet", async () => {
  // The fleet leader must stay stable under CPU load, because the other two get partitioned.
  const { nodes } = await startCluster(3, { electionTimeout: 2_000 });
  await eventually("a fleet leader", () => nodes.some(leadsFleet));
  const [leading, planned] = nodes.filter((node) => !leadsFleet(node)) as [RaftKVNode, RaftKVNode];
  await leading.fleet.addConsensusGroup("sum", 1, { module: sumModule });
  expect(await leading.fleet.whereisLeader("sum")).toBe(await leading.fleet.nodeName());
  await planned.fleet.bindGroupModule("sum", sumModule);
  cutOff(leading, [planned], { hears: true });
  await leading.fleet.setConsensusGroupOptions("sum", { replicas: 3 });
  await eventually("the new placement", () => groupsOf(planned)[0]?.members.length === 3);
  expect(await planned.fleet.command("sum", "add")).toBe(1);
  expect(await planned.fleet.query("sum", "get")).toBe(1);
  cutOff(leading, []);
  for (const node of nodes) await node.fleet.bindGroupModule("sum", sumModule);
  await waitForPlacement(nodes);
  for (const node of nodes) expect(await node.fleet.command("sum", "add")).toBeGreaterThan(1);
});
