/** Views distinguish target membership from actual membership. */
import { expect, test, vi } from "vitest";
import type { GroupView, RaftKVNode } from "../../../ts/index.ts";
import { raftKv } from "../cli/support.ts";
import { waitForView } from "../dashboard/support/stream.ts";
import { startCluster, waitForActiveNodes } from "../node/support/cluster.ts";
import { coreOf } from "../node/support/internals.ts";
import { runOnLegacyGroups } from "../node/support/legacy-groups.ts";
import { sumModule } from "../node/support/placement.ts";
import { eventually } from "../node/support/waiting.ts";

// A node gets a legacy group's replica only once it has the code, so the test controls the timing.
runOnLegacyGroups();

/** A group's members according to every view that shows them. */
async function shown({ fleet }: RaftKVNode, name: string) {
  const { address, close } = await fleet.dashboard({ port: 0 });
  const { view } = await waitForView(address, ({ groups }) =>
    groups.some((group) => group.name === name),
  );
  await close();
  const found = (await fleet.admin.groups()).find((group) => group.name === name) as GroupView;
  const { members, joining, leaving } = found;
  expect(view.groups.find((group) => group.name === name)).toMatchObject({
    ...{ members, joining, leaving },
  });
  const { output } = await raftKv(["groups", "--connect", fleet.adminAddress as string]);
  const line = output.split("\n").find((text) => text.startsWith(`${name} `)) as string;
  const voters = line.trim().split(/ {2,}/).at(-1);
  return { state: found.state, members: [...members].sort(), joining, leaving, voters };
}

test("a planned voter that cannot join is not shown as a voter, with or without a leader", async () => {
  const { nodes } = await startCluster(3, { admin: { port: 0 } });
  await waitForActiveNodes(nodes, 3);
  const [first, second, third] = nodes as [RaftKVNode, RaftKVNode, RaftKVNode];
  const [one, two, planned] = (await Promise.all(nodes.map((node) => node.fleet.nodeName()))) as [
    string,
    string,
    string,
  ];
  for (const { fleet } of [first, second]) await fleet.bindGroupModule("sum", sumModule);
  await first.fleet.addConsensusGroup("sum", 3, { module: sumModule });
  await eventually("two voters", async () => {
    const groups = await first.fleet.admin.groups();
    return groups.every(({ state, members, name }) => {
      return state === "ok" && members.length === (name === "sum" ? 2 : 3);
    });
  });
  await first.fleet.admin.transferLeader("RaftFleet.Fleet", one);
  await first.fleet.admin.transferLeader("sum", two);
  // The fleet targets the third node, and any leader fails to add it.
  for (const node of [first, second]) {
    vi.spyOn(coreOf(node).engine, "addLearner").mockRejectedValue(new Error("not now"));
  }
  await third.fleet.bindGroupModule("sum", sumModule);
  const brief = (name: string) => name.replace("node-", "");
  const now = { members: [one, two].sort(), joining: [planned], leaving: [] };
  await eventually("a planned voter", async () => {
    const groups = await first.fleet.admin.groups();
    return groups.some(({ name, state }) => name === "sum" && state === "moving");
  });
  expect(await shown(first, "sum")).toEqual({
    ...{ state: "moving", ...now },
    voters: `${brief(two)} ${brief(one)} +${brief(planned)}`,
  });
  const votesIn = (await first.fleet.admin.nodes()).map(({ name, voters }) => [name, voters]);
  expect(Object.fromEntries(votesIn)).toEqual({ [one]: 2, [two]: 2, [planned]: 1 });
  const { verified, groups } = await first.fleet.admin.verify("sum");
  expect([verified, groups[0]?.replicas.length]).toEqual([true, 2]);

  await second.close();
  const [silent] = await eventually("a group without a leader", async () => {
    const found = await first.fleet.findConsensusGroupsWithNoEstablishedLeader();
    return found.length === 1 && found;
  });
  expect(silent?.[0]).toBe("sum");
  expect(new Map(silent?.[1].map(({ node, state }) => [node, state]))).toEqual(
    new Map([
      [one, "no leader"],
      [two, "unreachable"],
    ]),
  );
  expect(await shown(first, "sum")).toMatchObject({ state: "no leader", ...now });
});
