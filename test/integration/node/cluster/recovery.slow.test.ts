/** `recoverGroups` lets a cluster continue after nodes are permanently lost. */
import { expect, it, vi } from "vitest";
import type { RaftKVNode } from "../../../../ts/index.ts";
import {
  freeAddresses,
  QUICK_CLUSTER,
  startCluster,
  waitForActiveNodes,
} from "../support/cluster.ts";
import { expectCode } from "../support/errors.ts";
import { coreOf } from "../support/internals.ts";
import { newNode, scratchDirectory } from "../support/nodes.ts";
import { addGroups, fleetOf, groupsOf, sumModule, waitForPlacement } from "../support/placement.ts";

const NAMES = ["one", "two", "three", "four", "five", "six", "seven", "eight"];

async function namesOf(nodes: readonly RaftKVNode[]): Promise<string[]> {
  return Promise.all(nodes.map((node) => node.fleet.nodeName()));
}

async function addToAll(node: RaftKVNode, sum: number): Promise<void> {
  for (const name of NAMES) expect(await node.fleet.command(name, "add")).toBe(sum);
}

it("after losing two of five nodes, groups with a majority are kept and the others recovered", async () => {
  const { nodes } = await startCluster(5);
  await addGroups(nodes, NAMES);
  await waitForPlacement(nodes);
  const [asked] = nodes as [RaftKVNode];
  await addToAll(asked, 1);
  // Losing two members costs this group its majority. Other groups may keep theirs.
  const ids = groupsOf(asked)[0]?.members.slice(1) as number[];
  const lostNodes = ids.map((id) => fleetOf(asked).nodes.get(id)?.name as string);
  const names = await namesOf(nodes);
  const lost = nodes.filter((_, at) => lostNodes.includes(names[at] as string));
  const left = nodes.filter((node) => !lost.includes(node));
  const [first, second, third] = left as [RaftKVNode, RaftKVNode, RaftKVNode];
  const held = new Map(
    groupsOf(asked).map(({ name, members }) => [
      name,
      members.filter((node) => ids.includes(node)).length,
    ]),
  );
  expect(new Set(held.values()).has(2), "a group has lost its majority").toBe(true);
  await Promise.all(lost.map((node) => node.close()));

  const { groups, droppedNodes } = await second.fleet.recoverGroups({
    lostNodes,
    acceptDataLoss: true,
  });
  expect([...droppedNodes].sort()).toEqual([...lostNodes].sort());
  const actions = new Map(groups.map(({ group, action }) => [group, action]));
  for (const [name, count] of held) {
    expect(actions.get(name), name).toBe(
      count === 0 ? undefined : count === 1 ? "kept" : "recovered",
    );
  }
  for (const { action, node, lastIndex, mayHaveLostData } of groups) {
    expect(mayHaveLostData).toBe(action === "recovered");
    expect(node !== null && (lastIndex ?? 0) > 0).toBe(action === "recovered");
  }
  await waitForActiveNodes(left, 3);
  await waitForPlacement(left);
  for (const node of left) {
    for (const name of NAMES) expect(await node.fleet.query(name, "get")).toBe(1);
  }
  await addToAll(third, 2);
  expect(groupsOf(first).every(({ members }) => members.length === 3)).toBe(true);

  // Recovery is idempotent.
  const again = await third.fleet.recoverGroups({ lostNodes, acceptDataLoss: true });
  expect(again.groups).toEqual([]);
});

it("groups added during a recovery serve, even if they were assigned to lost nodes", async () => {
  const { nodes } = await startCluster(3);
  const [survivor, ...lost] = nodes as [RaftKVNode, ...RaftKVNode[]];
  const lostNodes = await namesOf(lost);
  // Nodes that have the code become members of the new groups.
  const names = Array.from({ length: 50 }, (_, at) => `new ${at}`);
  for (const node of lost) {
    await Promise.all(names.map((name) => node.fleet.bindGroupModule(name, sumModule)));
  }
  await Promise.all(lost.map((node) => node.close()));
  const recovered = survivor.fleet.recoverGroups({ lostNodes, acceptDataLoss: true });
  let isOver = false;
  const over = recovered.finally(() => {
    isOver = true;
  });
  /**
   * Adds a group. If the wait for a fleet leader times out, a retry after recovery must succeed.
   */
  const add = async (name: string): Promise<void> => {
    const config = { module: sumModule };
    try {
      await survivor.fleet.addConsensusGroup(name, 3, config);
    } catch (error) {
      expect(error).toMatchObject({ code: "NO_LEADER" });
      await over;
      await survivor.fleet.addConsensusGroup(name, 3, config);
    }
  };
  const adding: Promise<void>[] = [];
  for (const name of names) {
    if (isOver) break;
    adding.push(add(name));
    await new Promise((resolve) => setTimeout(resolve, 20));
  }
  await over;
  await Promise.all(adding);
  expect(adding.length).toBeGreaterThan(0);
  for (const at of adding.keys()) {
    expect(await survivor.fleet.command(`new ${at}`, "add")).toBe(1);
  }
});

it("recoverGroups rejects invalid options and changes nothing", async () => {
  const { nodes } = await startCluster(3);
  const [first, second] = nodes as [RaftKVNode, RaftKVNode];
  const recover = (options: unknown) => first.fleet.recoverGroups(options as never);
  const name = await second.fleet.nodeName();
  for (const wrong of [
    undefined,
    null,
    7,
    {},
    { lostNodes: [name] },
    { lostNodes: [name], acceptDataLoss: 1 },
  ]) {
    await expectCode(() => recover(wrong), "INVALID_OPTION");
  }
  for (const lostNodes of [
    undefined,
    [],
    name,
    [7],
    ["nobody"],
    [await first.fleet.nodeName()],
    [name],
  ]) {
    await expectCode(() => recover({ lostNodes, acceptDataLoss: true }), "INVALID_OPTION");
  }
  expect(Object.values(await second.fleet.activeNodes()).flat()).toHaveLength(3);
  expect(fleetOf(first).lost.size).toBe(0);
});

it("a recovery that fails for naming too few nodes bans none of them", async () => {
  const { nodes } = await startCluster(3, {}, scratchDirectory);
  await waitForPlacement(nodes);
  const [survivor, named, silent] = nodes as [RaftKVNode, RaftKVNode, RaftKVNode];
  const lostNodes = await namesOf([named]);
  await Promise.all([named.close(), silent.close()]);
  await expectCode(
    () => survivor.fleet.recoverGroups({ lostNodes, acceptDataLoss: true }),
    "NO_LEADER",
  );
  await named.fleet.activate("b");
  expect(await namesOf([named])).toEqual(lostNodes);
});

it("a restarted survivor recovers, admits new nodes and rejects the lost ones", async () => {
  const seeds = await freeAddresses(3);
  const options = seeds.map((listen) => ({
    ...{ ...QUICK_CLUSTER, listen, seeds, dataDir: scratchDirectory() },
  }));
  const nodes = options.map((option) => newNode(option));
  await Promise.all(nodes.map((node, at) => node.fleet.activate("abc"[at] as string)));
  await addGroups(nodes, NAMES);
  await waitForPlacement(nodes);
  await addToAll(nodes[0] as RaftKVNode, 1);
  const [survivorName, ...lostNodes] = await namesOf(nodes);
  await Promise.all(nodes.map((node) => node.close()));

  const survivor = newNode(options[0]);
  for (const name of NAMES) await survivor.fleet.bindGroupModule(name, sumModule);
  const active = survivor.fleet.activate("a");
  const recover = async () => {
    for (;;) {
      try {
        return await survivor.fleet.recoverGroups({ lostNodes, acceptDataLoss: true });
      } catch (error) {
        // Recovery is unavailable until the data directory is open.
        if ((error as { code?: string }).code !== "NOT_ACTIVE") throw error;
        await new Promise((resolve) => setTimeout(resolve, 10));
      }
    }
  };
  const { groups } = await recover();
  await active;
  expect(await survivor.fleet.nodeName()).toBe(survivorName);
  expect(groups.map(({ action }) => action)).toEqual(groups.map(() => "recovered"));
  expect(groups.length).toBe(NAMES.length + 1);
  await addToAll(survivor, 2);

  const back = newNode(options[1]);
  const error = await expectCode(() => back.fleet.activate("b"), "CLUSTER_MISMATCH");
  expect(error.message).toContain("given up for lost");

  const added = await Promise.all(
    ["b", "c"].map(async (zone) => {
      const [listen] = await freeAddresses(1);
      const node = newNode({ ...QUICK_CLUSTER, listen, seeds, dataDir: scratchDirectory() });
      for (const name of NAMES) await node.fleet.bindGroupModule(name, sumModule);
      await node.fleet.activate(zone);
      return node;
    }),
  );
  const all = [survivor, ...added];
  await waitForPlacement(all);
  for (const node of all) {
    for (const name of NAMES) expect(await node.fleet.query(name, "get")).toBe(2);
  }
  await addToAll(added[0] as RaftKVNode, 3);
});

it("concurrent recoverGroups calls recover each group once", async () => {
  const { nodes } = await startCluster(3, {}, scratchDirectory);
  await addGroups(nodes, NAMES);
  await waitForPlacement(nodes);
  const [survivor, ...lost] = nodes as [RaftKVNode, ...RaftKVNode[]];
  const lostNodes = await namesOf(lost);
  await Promise.all(lost.map((node) => node.close()));
  const forced = vi.spyOn(coreOf(survivor).engine, "recoverGroup");
  const recover = () => survivor.fleet.recoverGroups({ lostNodes, acceptDataLoss: true });
  await Promise.all([recover(), recover(), recover()]);
  expect(forced).toHaveBeenCalledTimes(NAMES.length + 1);
  await addToAll(survivor, 1);
});
