/** Races between opening a replica and engine events that the JS runtime has not yet processed. */
import { expect, it, vi } from "vitest";
import { DIRECTORY_NAME } from "../../../../ts/cluster/directory/state.ts";
import {
  createTestCluster,
  type TestCluster,
  type TestNode,
} from "../../../../ts/tools/testing/index.ts";
import { eventFrames } from "../../../simulation/frames.ts";
import { coreOf } from "../support/internals.ts";
import { mapModule } from "../support/modules.ts";
import { sumModule } from "../support/placement.ts";
import { eventually } from "../support/waiting.ts";

function open({ kv }: TestNode) {
  return kv.openKeyspace("kv", mapModule, null, { maxShards: 1 });
}

/** Restarts the only node, so that it leads a shard with one key but has not bound its code. */
async function restarted(cluster: TestCluster): Promise<TestNode> {
  const [node] = cluster.nodes as [TestNode];
  await (await open(node)).command("key", { set: 1 });
  await eventually("the fleet to confirm the shard", () => coreOf(node).group("kv_0")?.created);
  await cluster.kill(node);
  await cluster.restart(node);
  await eventually("an election without code", () => coreOf(node).host.unbound.led.size > 0);
  return node;
}

it("a shard serves if its election event arrives while it is being reopened", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const node = await restarted(cluster);
  const { engine, host } = coreOf(node);
  vi.spyOn(engine, "bindGroup").mockImplementationOnce(async (group) => {
    await engine.closeGroup(group);
    await host.handled();
    host.receive(eventFrames.leaderReady(group, 1), false);
    return engine.bindGroup(group);
  });
  expect(await (await open(node)).query("key", "get")).toBe(1);
  expect(engine.bindGroup).toHaveBeenCalled();
});

it("a shard serves if its member is removed and recreated while its code is being bound", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const node = await restarted(cluster);
  const { engine, host } = coreOf(node);
  vi.spyOn(engine, "bindGroup").mockImplementationOnce(async (group) => {
    const { descriptor } = engine.storedGroups().find((it) => it.group === group)!;
    await host.handled();
    const bound = engine.bindGroup(group);
    const wanted = eventFrames.memberWanted(group, descriptor);
    host.receive(Uint8Array.of(...eventFrames.memberRemoved(group), ...wanted), false);
    return bound;
  });
  expect(await (await open(node)).query("key", "get")).toBe(1);
  expect(engine.bindGroup).toHaveBeenCalled();
});

it.each(["before", "after"])(
  "a new group runs commands in call order if its creator is removed %s its creation",
  async (when) => {
    await using cluster = await createTestCluster({ nodes: 4 });
    await cluster.settled();
    await Promise.all(cluster.nodes.map(({ fleet }) => fleet.bindGroupModule("sum", sumModule)));
    let creator: TestNode | undefined;
    let isReady: Promise<void> | undefined;
    let first: Promise<unknown> | undefined;
    for (const node of cluster.nodes) {
      const core = coreOf(node);
      const { engine } = core;
      vi.spyOn(engine, "createGroupWith").mockImplementationOnce(async (group, ...rest) => {
        const slot = await engine.createGroupWith(group, ...rest);
        if (creator !== undefined) return slot;
        creator = node;
        const ready = core.groups.ready(core.group("sum")!);
        first = node.fleet.command("sum", "add", { timeout: 20_000 });
        await eventually("the group to be created", () => core.group("sum")?.created);
        await node.fleet.admin.drain(node.name, { wait: false });
        await eventually("the replica to be removed", () => core.host.replica(group) === undefined);
        isReady = ready;
        return when === "before" ? engine.createGroupWith(group, ...rest) : slot;
      });
    }
    await cluster.nodes[0]!.fleet.addConsensusGroup("sum", 3, { module: sumModule });
    await eventually("the engine's answer", () => isReady !== undefined);
    await isReady;
    const core = coreOf(creator!);
    expect(core.groups.isOpen(core.group("sum")!.id)).toBe(false);
    expect(await creator!.fleet.command("sum", "add")).toBe(2);
    expect(await first).toBe(1);
  },
);

it("commands on a group keep their order while its replica is opened", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const [node] = cluster.nodes as [TestNode];
  await node.fleet.addConsensusGroup("sum", 1, { module: sumModule });
  await eventually("the fleet to confirm the group", () => coreOf(node).group("sum")?.created);
  const { engine, groups } = coreOf(node);
  const { id } = coreOf(node).group("sum")!;
  const sums: Promise<unknown>[] = [];
  const add = async (times: number) => {
    for (let time = 0; time < times; time++) await sums.push(node.fleet.command("sum", "add"));
  };
  vi.spyOn(engine, "bindGroup").mockImplementationOnce(async (group) => {
    await add(1);
    const slot = await engine.bindGroup(group);
    void add(19);
    return slot;
  });
  await groups.reopen(id, () => engine.closeGroup(id));
  await eventually("all commands", () => sums.length === 20);
  expect(await Promise.all(sums)).toEqual(sums.map((_, place) => place + 1));
});

it("opening a replica waits until a change to its stored data has finished", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const core = coreOf(cluster.nodes[0]!);
  const group = core.group(DIRECTORY_NAME)!;
  let opening: Promise<unknown> | undefined;
  await core.groups.reopen(group.id, async () => {
    await core.engine.closeGroup(group.id);
    opening = core.groups.open(group);
    expect([...core.groups.openingGroups()]).toEqual([]);
  });
  expect(await opening).toBe(core.host.replica(group.id));
});
