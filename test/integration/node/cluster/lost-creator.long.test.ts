/**
 * The only node with a new group's code stops, or is marked unreachable, while creating the group.
 */
import { expect, it, vi } from "vitest";
import { GROUP_WAIT_MS_MAX } from "../../../../ts/base/limits.ts";
import type { RaftKVNode } from "../../../../ts/index.ts";
import { QUICK_CLUSTER, startCluster } from "../support/cluster.ts";
import { coreOf } from "../support/internals.ts";
import { counterModule } from "../support/modules.ts";
import { newNode, scratchDirectory } from "../support/nodes.ts";
import { groupsOf, sumModule, waitForPlacement } from "../support/placement.ts";
import { eventually } from "../support/waiting.ts";

async function cluster(count: number, dataDir?: () => string) {
  const { nodes } = await startCluster(count, {}, dataDir);
  await Promise.all(nodes.map((node) => node.kv.init()));
  await waitForPlacement(nodes);
  return nodes as [RaftKVNode, RaftKVNode, ...RaftKVNode[]];
}

/** Makes group creation fail on a node and waits for the first attempt. */
async function failCreation(node: RaftKVNode, add: () => Promise<unknown>): Promise<void> {
  const creating = vi.spyOn(coreOf(node).engine, "createGroupWith");
  creating.mockRejectedValue(new Error("not before the end"));
  add().catch(() => undefined);
  await eventually("an attempt to create the group", () => creating.mock.calls.length > 0);
}

it(
  "another node can open a keyspace whose only replica was assigned to its lost creator",
  async () => {
    const [worker, next] = await cluster(3);
    const open = ({ kv }: RaftKVNode) =>
      kv.openKeyspace("counts", counterModule, null, { maxShards: 1 }, { replicas: 1 });
    await failCreation(worker, () => open(worker));
    await worker.close();

    const opened = () => open(next).catch(() => undefined);
    const counts = (await opened()) ?? (await opened()) ?? (await open(next));
    expect(await counts.command("key", "add")).toBe(1);
  },
  5 * GROUP_WAIT_MS_MAX,
);

it.each([
  ["is gone", 3, {}],
  ["is gone, and the group in memory", 3, { durability: "memory" } as const],
  ["is back without the code", 1, {}],
])("a group moves to a node with its code when its creator %s", async (what, replicas, own) => {
  const nodes = await cluster(4, scratchDirectory);
  const [worker] = nodes;
  const { fleet } = worker;
  await failCreation(worker, () =>
    fleet.addConsensusGroup("sum", replicas, { module: sumModule, ...own }),
  );
  const { members } = groupsOf(worker)[0]!;
  const successor = nodes.find((node) => !members.includes(coreOf(node).nodeId))!;
  const { dataDir, listen, seeds } = coreOf(worker).settings;
  await worker.close();
  if (what.startsWith("is back"))
    await newNode({ ...QUICK_CLUSTER, dataDir, listen, seeds }).fleet.activate("a");

  await successor.fleet.bindGroupModule("sum", sumModule);
  await eventually("the group to be created", () => groupsOf(successor)[0]?.created === true);
  expect(await successor.fleet.command("sum", "add", { retry: 60 })).toBe(1);
});

it("a node can add a group while the fleet still considers it unreachable", async () => {
  const [worker] = await cluster(3);
  const core = coreOf(worker);
  const placeable = vi
    .spyOn(core.controller, "waitUntilPlaceable")
    .mockImplementationOnce(async () => {
      // Shares a log entry with the command that adds the group.
      void core.fleetCommand({ type: "markUnreachable", node: core.nodeId, since: Date.now() });
    });
  await worker.fleet.addConsensusGroup("sum", 3, { module: sumModule });
  expect(placeable).toHaveBeenCalled();
  expect(await worker.fleet.command("sum", "add")).toBe(1);
});
