/**
 * While nodes are unavailable, application and admin calls succeed or fail with an accurate error.
 */
import { afterEach, expect, it, vi } from "vitest";
import { callError, DEFAULT_CALL_MS } from "../../../../ts/calls/call.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { failure } from "../support/errors.ts";
import { coreOf } from "../support/internals.ts";
import { counterModule } from "../support/modules.ts";
import { openNode } from "../support/nodes.ts";
import { groupsOf, leadsFleet, sumModule } from "../support/placement.ts";
import { collect, eventually, sleep } from "../support/waiting.ts";

const POLICY = { maxShards: 1 };
const noLeader = () => callError("NO_LEADER", "not applied", {});

afterEach(() => {
  vi.restoreAllMocks();
});

it("a new group's majority does not depend on a node that has just died", async () => {
  const cluster = await createTestCluster();
  try {
    await cluster.settled();
    const [first, second, dead] = cluster.nodes as [TestNode, TestNode, TestNode];
    await cluster.kill(dead);
    for (const { fleet } of [first, second]) {
      // Nodes notice the failure long before the fleet state records it.
      await cluster.waitFor(
        "the node to be unreachable",
        async () => dead.name in (await fleet.unreachableNodes()),
      );
    }
    const names = ["a", "b", "c", "d"];
    const added = names.map(async (name) => {
      await first.fleet.addConsensusGroup(name, 2, { module: sumModule });
      return first.fleet.command(name, "add");
    });
    const opened = names.map(async (name) => {
      await second.kv.openKeyspace(name, counterModule, null, POLICY, { replicas: 2 });
      return second.kv.command(name, "key", "add");
    });
    expect(await Promise.all([...added, ...opened])).toEqual(Array(8).fill(1));
  } finally {
    await cluster.close();
  }
});

it("openKeyspace waits for an election that outlasts the default call timeout", async () => {
  await using cluster = await createTestCluster();
  await cluster.settled();
  cluster.partition(...cluster.nodes.map((node) => [node]));
  const healed = sleep(1.5 * DEFAULT_CALL_MS).then(() => cluster.heal());
  const [{ kv }] = cluster.nodes as [TestNode];
  const [counts] = await Promise.all([kv.openKeyspace("k", counterModule, null, POLICY), healed]);
  expect(await counts.command("key", "add")).toBe(1);
});

it("forwarded calls succeed with very long timeouts", async () => {
  const cluster = await createTestCluster({
    start: ({ kv }) => kv.openKeyspace("k", counterModule, null, POLICY),
  });
  try {
    const forDays = { timeout: 1_000_000_000 };
    for (const [before, { kv }] of cluster.nodes.entries()) {
      expect(await kv.command("k", "key", "add", forDays)).toBe(before + 1);
      const signal = AbortSignal.timeout(60_000);
      expect(await kv.query("k", "key", "get", { ...forDays, signal })).toBe(before + 1);
    }
  } finally {
    await cluster.close();
  }
});

it("setKeyspaceOptions succeeds even if the fleet does not reply to this node", async () => {
  const node = await openNode();
  await node.kv.openKeyspace("counts", counterModule, null, POLICY);
  vi.spyOn(coreOf(node), "fleetCommand").mockRejectedValue(noLeader());
  await node.kv.setKeyspaceOptions("counts", { replicas: 5 });
  expect(await node.fleet.admin.keyspaces()).toMatchObject([{ replicas: 5 }]);
});

it("the outcome is unknown when a keyspace or group was added but does not serve", async () => {
  const node = await openNode();
  const { groups, reads } = coreOf(node);
  vi.spyOn(reads, "attempt").mockRejectedValue(noLeader());
  const keyspace = await failure(() => node.kv.registerKeyspace("a", counterModule, null, POLICY));
  expect(keyspace).toMatchObject({ code: "NO_LEADER", outcome: "unknown" });
  vi.spyOn(groups, "ready").mockRejectedValue(
    callError("NO_LEADER", "not applied", { group: "b" }),
  );
  const group = await failure(() => node.fleet.addConsensusGroup("b", 1, { module: sumModule }));
  expect(group).toMatchObject({ code: "NO_LEADER", outcome: "unknown", group: "b" });
});

it("listing the keys of a leaderless shard fails with NO_LEADER", async () => {
  const node = await openNode();
  await node.kv.openKeyspace("counts", counterModule, null, POLICY);
  const now = performance.now.bind(performance);
  vi.spyOn(coreOf(node).reads, "attempt").mockImplementation(async (_id, _read, _call, until) => {
    // Skip past the deadline instead of waiting several seconds for it.
    const rest = until - now();
    vi.spyOn(performance, "now").mockImplementation(() => now() + rest + 1);
    return "no leader";
  });
  const error = await failure(() => collect(node.kv.keys("counts")));
  expect(error).toMatchObject({ code: "NO_LEADER", keyspace: "counts" });
});

it("verify tries a group only once if its leader or a member does not reply", async () => {
  const node = await openNode();
  await node.kv.openKeyspace("counts", counterModule, null, POLICY);
  const { client, reports } = coreOf(node);
  const incomplete = { verified: false, groups: [{ result: "incomplete" }] };
  const asked = vi.spyOn(reports, "checksums").mockResolvedValue(new Map());
  expect(await node.fleet.admin.verify("counts_0")).toMatchObject(incomplete);
  expect(asked).toHaveBeenCalledOnce();
  const sent = vi.spyOn(client, "command").mockRejectedValue(noLeader());
  expect(await node.fleet.admin.verify("counts_0")).toMatchObject(incomplete);
  expect(sent.mock.calls.filter(([, , what]) => Object(what).type === "begin")).toHaveLength(1);
});

it("verify skips a group that is removed concurrently", async () => {
  const node = await openNode();
  for (const name of ["a", "b"]) await node.fleet.addConsensusGroup(name, 1, { module: sumModule });
  await eventually("both groups to be created", () =>
    groupsOf(node).every(({ created }) => created),
  );
  const { reports } = coreOf(node);
  const members = reports.members.bind(reports);
  let removed: Promise<void> | undefined;
  vi.spyOn(reports, "members").mockImplementation(async (...asked) => {
    removed ??= node.fleet.removeConsensusGroup("a");
    await removed;
    await eventually(
      "the group to be removed",
      () => coreOf(node).fleet.groups.get("a") === undefined,
    );
    return members(...asked);
  });
  expect(await node.fleet.admin.verify()).toMatchObject({
    verified: true,
    groups: [{ group: "b" }],
  });
});

it("transferLeader fails instead of waiting when the transferee dies", async () => {
  const cluster = await createTestCluster();
  try {
    await cluster.settled();
    const leader = await cluster.waitFor("a leader", () => cluster.nodes.find(leadsFleet));
    const transferee = cluster.nodes.find((node) => node !== leader) as TestNode;
    const core = coreOf(leader);
    const send = core.fleetCommand.bind(core);
    vi.spyOn(core, "fleetCommand").mockImplementation(async (command) => {
      if (command.type === "preferLeader") await cluster.kill(transferee);
      return send(command);
    });
    const error = await failure(() =>
      leader.fleet.admin.transferLeader("RaftFleet.Fleet", transferee.name),
    );
    expect(error).toMatchObject({
      code: "INVALID_ARGUMENT",
      outcome: "unknown",
      node: transferee.name,
    });
  } finally {
    await cluster.close();
  }
});
