/** Calls on a node whose directory replica lags behind keyspace changes made by other nodes. */
import { expect, it, vi } from "vitest";
import { DIRECTORY_NAME, type DirectoryState } from "../../../../ts/cluster/directory/state.ts";
import { KeyspaceService } from "../../../../ts/node/keyspaces/keyspace-service.ts";
import type { LocalKeyspaces } from "../../../../ts/node/keyspaces/local-keyspaces.ts";
import { NodeWorkflowPorts } from "../../../../ts/node/wiring/workflow-ports.ts";
import {
  createTestCluster,
  type TestCluster,
  type TestNode,
} from "../../../../ts/tools/testing/index.ts";
import { coreOf } from "../support/internals.ts";
import { counterModule } from "../support/modules.ts";
import { openNode } from "../support/nodes.ts";
import { eventually } from "../support/waiting.ts";

const POLICY = { maxShards: 1 };
const PATIENT = { retry: 50, retryInterval: 100 };

/** Returns the directory leader, a follower, and a function that isolates the follower. */
async function rolesIn(cluster: TestCluster) {
  await cluster.settled();
  const groups = await (cluster.nodes[0] as TestNode).fleet.admin.groups();
  const { leader: name } = groups.find((group) => group.name === DIRECTORY_NAME) ?? {};
  const leader = cluster.nodes.find((node) => node.name === name) as TestNode;
  const [behind, third] = cluster.nodes.filter((node) => node !== leader) as [TestNode, TestNode];
  return { leader, behind, cutOff: () => cluster.partition([behind], [leader, third]) };
}

it("commandOnAllKeys reaches the keys of a first shard that the node does not know yet", async () => {
  await using cluster = await createTestCluster({
    start: ({ kv }) => kv.bindKeyspace("kv", counterModule),
  });
  const { leader, behind, cutOff } = await rolesIn(cluster);
  const { createGroup } = NodeWorkflowPorts.prototype;
  using _ = vi.spyOn(NodeWorkflowPorts.prototype, "createGroup").mockImplementation(async function (
    this: NodeWorkflowPorts,
    group,
  ) {
    await eventually("the keyspace to be listed", async () =>
      (await behind.kv.listKeyspaces()).includes("kv"),
    );
    cutOff();
    return createGroup.call(this, group);
  });
  const counters = await behind.kv.bindKeyspace("kv", counterModule);
  await leader.kv.openKeyspace("kv", counterModule, null, POLICY);
  await leader.kv.command("kv", "key", "add", PATIENT);

  const called = counters.commandOnAllKeys("add", PATIENT);
  cluster.heal();
  await called;
  expect(await counters.query("key", "get", PATIENT)).toBe(2);
});

it.each([
  ["the same", counterModule],
  ["another", { ...counterModule, kind: "tallies" }],
])(
  "openKeyspace re-registers a keyspace removed by another node, with %s kind",
  async (_which, module) => {
    await using cluster = await createTestCluster({
      start: ({ kv }) => kv.openKeyspace("kv", counterModule, null, POLICY),
    });
    const { leader, behind, cutOff } = await rolesIn(cluster);
    await leader.kv.command("kv", "key", "add");
    cutOff();
    await leader.kv.deregisterKeyspace("kv");

    const opened = behind.kv.openKeyspace("kv", module, null, POLICY);
    cluster.heal();
    const counters = await opened;
    expect(await counters.command("key", "add", PATIENT)).toBe(1);
  },
);

it("bindKeyspace accepts a different kind only after another node has removed the keyspace", async () => {
  await using cluster = await createTestCluster({
    start: ({ kv }) => kv.openKeyspace("kv", counterModule, null, POLICY),
  });
  const { leader, behind, cutOff } = await rolesIn(cluster);
  const tallies = { ...counterModule, kind: "tallies" };
  const refusal = { code: "INVALID_MODULE" };
  await expect(behind.kv.bindKeyspace("kv", tallies)).rejects.toMatchObject(refusal);
  cutOff();
  await leader.kv.deregisterKeyspace("kv");

  const bound = behind.kv.bindKeyspace("kv", tallies);
  cluster.heal();
  const counters = await bound;
  await behind.kv.registerKeyspace("kv", tallies, null, POLICY);
  expect(await counters.command("key", "add", PATIENT)).toBe(1);
});

it.each(["index", "keyspace"])(
  "a client's declaration of an index finds the %s that another member has just added",
  async (added) => {
    await using cluster = await createTestCluster({
      start: ({ kv }) => kv.bindKeyspace("kv", counterModule),
    });
    const { leader, behind, cutOff } = await rolesIn(cluster);
    const { calls, nodeId } = coreOf(behind);
    const declare = (name: string) =>
      calls.call(nodeId, { type: "addIndexes", name: "kv", indexes: { [name]: [name] } }, 30_000);
    if (added === "keyspace") cutOff();
    await leader.kv.openKeyspace("kv", counterModule, null, POLICY);
    if (added === "index") await cluster.settled().then(cutOff);
    await leader.kv.createIndex("kv", "rank", ["rank"]);
    // The leader can answer this lookup before the local replica has caught up.
    using _ = vi.spyOn(KeyspaceService.prototype, "syncIfRemoved").mockImplementation(async () => {
      setImmediate(() => cluster.heal());
    });

    await declare("rank");
    await expect(declare("owner")).rejects.toMatchObject({ code: "ACCESS_DENIED" });
    expect(await leader.kv.listIndexes("kv")).toMatchObject([{ name: "rank" }]);
  },
);

it("opening an existing keyspace writes nothing to the directory", async () => {
  await using cluster = await createTestCluster({
    start: ({ kv }) => kv.openKeyspace("kv", counterModule, null, POLICY),
  });
  await cluster.settled();
  using commands = vi.spyOn(NodeWorkflowPorts.prototype, "command");
  for (const { kv } of cluster.nodes) await kv.openKeyspace("kv", counterModule, null, POLICY);
  // Ignore the periodic statistics reports.
  const empty = commands.mock.calls.filter(
    ([it]) => it.type === "report" && it.shards.length === 0,
  );
  expect(empty).toEqual([]);
});

it("openKeyspace waits until the local directory state contains the keyspace", async () => {
  const node = await openNode();
  // Simulates a purged node that rejoins: it gets the reply before it has a replica again.
  const before = (coreOf(node).keyspaces as LocalKeyspaces).directory as DirectoryState;
  const { directory, command } = NodeWorkflowPorts.prototype;
  let isBehind = false;
  using _state = vi.spyOn(NodeWorkflowPorts.prototype, "directory").mockImplementation(function (
    this: NodeWorkflowPorts,
  ) {
    return isBehind ? before : directory.call(this);
  });
  using _answers = vi
    .spyOn(NodeWorkflowPorts.prototype, "command")
    .mockImplementation(async function (this: NodeWorkflowPorts, ...call) {
      const reply = await command.apply(this, call);
      if (call[0].type !== "register") return reply;
      await eventually("a shard", async () => (await node.kv.shards("kv")).length > 0);
      isBehind = true;
      setImmediate(() => (isBehind = false));
      return reply;
    });
  const counters = await node.kv.openKeyspace("kv", counterModule, null, POLICY);
  expect(await counters.command("key", "add", PATIENT)).toBe(1);
});
