/** Any node can replicate a native shard, but only nodes with its module can serve it. */
import { expect, it } from "vitest";
import { DIRECTORY_NAME } from "../../../../ts/cluster/directory/state.ts";
import type { FleetGroup } from "../../../../ts/cluster/placement/group.ts";
import type { RaftKVNode } from "../../../../ts/index.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { startCluster } from "../../../integration/node/support/cluster.ts";
import { coreOf } from "../../../integration/node/support/internals.ts";
import { counterModule } from "../../../integration/node/support/modules.ts";
import { sumModule } from "../../../integration/node/support/placement.ts";
import { eventually } from "../../../integration/node/support/waiting.ts";

const PATIENT = { timeout: 1_000, retry: 20, retryInterval: 100 };

/** Starts three replicas. Only the first two nodes have the module. */
async function openedByTwo() {
  let opened = 0;
  const start = async (node: TestNode) => {
    await node.kv.init();
    if (opened++ < 2) await node.kv.openKeyspace("kv", counterModule, null, { maxShards: 1 });
  };
  const cluster = await createTestCluster({ start });
  await cluster.waitFor("three replicas", async () => {
    return (await cluster.nodes[0]?.kv.shards("kv"))?.[0]?.members.length === 3;
  });
  await cluster.settled();
  return cluster;
}

it("a keyspace opened on two of its three replicas survives the loss of its leader", async () => {
  await using cluster = await openedByTwo();
  const [first, second, third] = cluster.nodes as [TestNode, TestNode, TestNode];
  for (let added = 1; added <= 50; added++) {
    expect(await third.kv.command("kv", "key", "add", PATIENT)).toBe(added);
  }
  expect((await third.fleet.admin.status()).problems).toEqual([]);
  expect((await third.fleet.admin.verify()).verified).toBe(true);
  const leader = await cluster.leaderOf("kv_0");
  await cluster.kill(leader);
  expect(await third.kv.command("kv", "key", "add", PATIENT)).toBe(51);
  const other = cluster.nodes[0] === leader ? second : first;
  expect(await other.kv.query("kv", "key", "get")).toBe(51);
});

it("a replica without the module brings a lagging node up to date, which then leads", async () => {
  await using cluster = await openedByTwo();
  const third = cluster.nodes[2] as TestNode;
  const leader = await cluster.leaderOf("kv_0");
  const late = cluster.nodes.find((node) => node !== leader && node !== third) as TestNode;
  cluster.partition([leader, third], [late]);
  for (let added = 1; added <= 50; added++) {
    expect(await leader.kv.command("kv", "key", "add", PATIENT)).toBe(added);
  }
  await cluster.kill(leader);
  cluster.heal();
  expect(await third.kv.command("kv", "key", "add", PATIENT)).toBe(51);
  expect(await cluster.leaderOf("kv_0")).toBe(late);
});

it("status reports a keyspace that only one node can serve", async () => {
  await using cluster = await createTestCluster({ start: (node) => node.kv.init() });
  const [first, second] = cluster.nodes as [TestNode, TestNode];
  await first.kv.openKeyspace("kv", counterModule, null, { maxShards: 1 });
  const { healthy, problems } = await second.fleet.admin.status();
  expect(healthy).toBe(false);
  expect(problems).toEqual([expect.stringMatching(/^only node .* has the code of keyspace kv: /)]);
  await second.fleet.addConsensusGroup("sum", 3, { module: sumModule });
  expect((await second.fleet.admin.status()).problems).toContainEqual(
    expect.stringMatching(/^only node .* has the code of consensus group sum: /),
  );
  await first.fleet.bindGroupModule("sum", sumModule);
  await second.kv.bindKeyspace("kv", counterModule);
  await cluster.waitFor("no problem", async () => (await second.fleet.admin.status()).healthy);
});

it("a keyspace opens even if a node without its module leads the directory and holds the shard", async () => {
  const { nodes } = await startCluster(3);
  await Promise.all(nodes.map((node) => node.kv.init()));
  const leads = (node: RaftKVNode) => {
    const directory = coreOf(node).group(DIRECTORY_NAME)?.id as number;
    return coreOf(node).host.replica(directory)?.leading === true;
  };
  await eventually("one to lead the directory", () => nodes.some(leads));
  for (const node of nodes) {
    const { groups } = coreOf(node);
    const ready = groups.ready.bind(groups);
    groups.ready = async (group) => {
      await eventually("a replica here", () => [...groups.storedGroups()].includes(group.id));
      await ready(coreOf(node).group(group.name) as FleetGroup);
    };
  }
  const opening = nodes.find((node) => !leads(node)) as RaftKVNode;
  await opening.kv.openKeyspace("kv", counterModule, null, { maxShards: 1 });
  expect(await opening.kv.command("kv", "key", "add", PATIENT)).toBe(1);
});
