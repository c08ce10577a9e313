/** Calls on a node that has yet to hear what others did to a keyspace. */
import { expect, it, vi } from "vitest";
import { DIRECTORY_NAME, type DirectoryState } from "../../../ts/directory/state.ts";
import type { LocalKeyspaces } from "../../../ts/node/keyspaces.ts";
import { NodePorts } from "../../../ts/node/workflow-ports.ts";
import { createTestCluster, type TestCluster, type TestNode } from "../../../ts/testing/index.ts";
import { coreOf } from "../support/checksums.ts";
import { counterModule } from "../support/modules.ts";
import { openNode } from "../support/nodes.ts";
import { eventually } from "../support/waiting.ts";

const POLICY = { maxShards: 1 };
const PATIENT = { retry: 50, retryInterval: 100 };

/** The node that leads the directory, another one, and what cuts that off. */
async function rolesIn(cluster: TestCluster) {
  await cluster.settled();
  const groups = await (cluster.nodes[0] as TestNode).fleet.admin.groups();
  const { leader: name } = groups.find((group) => group.name === DIRECTORY_NAME) ?? {};
  const leader = cluster.nodes.find((node) => node.name === name) as TestNode;
  const [behind, third] = cluster.nodes.filter((node) => node !== leader) as [TestNode, TestNode];
  return { leader, behind, cutOff: () => cluster.partition([behind], [leader, third]) };
}

it("a command on all keys meets those of a keyspace whose first shard is not known yet", async () => {
  await using cluster = await createTestCluster({
    start: ({ kv }) => kv.bindKeyspace("kv", counterModule),
  });
  const { leader, behind, cutOff } = await rolesIn(cluster);
  const { createGroup } = NodePorts.prototype;
  using _ = vi.spyOn(NodePorts.prototype, "createGroup").mockImplementation(async function (
    this: NodePorts,
    group,
  ) {
    await eventually("the name", async () => (await behind.kv.listKeyspaces()).includes("kv"));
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
  "opening registers a keyspace that another node has removed, for %s kind",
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

it("binding takes another kind only once another node has removed the keyspace", async () => {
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

it("opening a keyspace that is there writes nothing to the directory", async () => {
  await using cluster = await createTestCluster({
    start: ({ kv }) => kv.openKeyspace("kv", counterModule, null, POLICY),
  });
  await cluster.settled();
  using commands = vi.spyOn(NodePorts.prototype, "command");
  for (const { kv } of cluster.nodes) await kv.openKeyspace("kv", counterModule, null, POLICY);
  // Statistics are reported at their own times.
  const empty = commands.mock.calls.filter(
    ([it]) => it.type === "report" && it.shards.length === 0,
  );
  expect(empty).toEqual([]);
});

it("opening waits until the node's own state of the directory has the keyspace", async () => {
  const node = await openNode();
  // As on a node that was taken for lost: it is answered before it has a replica again.
  const before = (coreOf(node).keyspaces as LocalKeyspaces).directory as DirectoryState;
  const { directory, command } = NodePorts.prototype;
  let isBehind = false;
  using _state = vi.spyOn(NodePorts.prototype, "directory").mockImplementation(function (
    this: NodePorts,
  ) {
    return isBehind ? before : directory.call(this);
  });
  using _answers = vi.spyOn(NodePorts.prototype, "command").mockImplementation(async function (
    this: NodePorts,
    ...call
  ) {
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
