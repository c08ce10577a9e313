/** Admission of a node whose release lacks a capability. */
import { expect, it, onTestFinished, vi } from "vitest";
import { ClusterMember } from "../../../ts/cluster/membership/cluster-member.ts";
import type { JoiningNode } from "../../../ts/cluster/placement/commands.ts";
import { FEATURE_LEVEL } from "../../../ts/cluster/placement/feature-level.ts";
import { createNode, openStore } from "../../../ts/index.ts";
import { coreOf, gatewayCoreOf } from "../node/support/internals.ts";
import { counterModule } from "../node/support/modules.ts";
import { QUICK, scratchDirectory } from "../node/support/nodes.ts";
import { newClient, ONE_SHARD, startMembers } from "./members.ts";

/** Starts a node that describes itself without a capability. */
function joinAsOlder(seed: string, lacks: keyof JoiningNode = "fencesSessions"): Promise<unknown> {
  const members = ClusterMember.prototype as unknown as { description(): JoiningNode };
  const { description } = members;
  const spy = vi.spyOn(members, "description").mockImplementation(function (this: unknown) {
    const { [lacks]: _, ...older } = description.call(this);
    return older as JoiningNode;
  });
  const network = { listen: "127.0.0.1:0", seeds: [seed] };
  const node = createNode({ ...QUICK, ...network, dataDir: scratchDirectory(), logger: null });
  onTestFinished(() => node.close());
  return node.fleet.activate("zone").finally(() => spy.mockRestore());
}

it("an older node can join until a client has written", async () => {
  const { member, seeds } = await startMembers(1);
  await member.kv.command("counts", "key", "add");
  await joinAsOlder(seeds[0]!);
  expect(coreOf(member).fleet.nodes.size).toBe(2);
});

it("members and clients cannot enable transactions while an older node is in the cluster", async () => {
  const { member, seeds } = await startMembers(1);
  await joinAsOlder(seeds[0]!, "supportsTransactions");
  const older = [...coreOf(member).fleet.nodes.values()].at(-1)!;
  for (const caller of [member, await newClient(seeds)]) {
    const { features } = gatewayCoreOf(caller);
    await expect(features.require()).rejects.toMatchObject({
      code: "UPGRADE_REQUIRED",
      outcome: "not applied",
      message: expect.stringContaining(older.name),
    });
    expect(features.isEnabled()).toBe(false);
  }
});

it("a store works beside an older node, except for transactions and listing", async () => {
  const { member, seeds } = await startMembers(1);
  const store = await openStore({ kv: member.kv });
  await store.set("k", 1);
  await joinAsOlder(seeds[0]!, "supportsTransactions");
  for (const call of [
    () => store.list(),
    () => store.atomic().set("k", 5).commit(),
    () => store.transaction((tx) => tx.set("k", 5)),
  ]) {
    await expect(call()).rejects.toMatchObject({ code: "UPGRADE_REQUIRED" });
  }
  expect(await store.increment("k")).toBe(2);
});

it("an older node is refused once a client has enabled transactions", async () => {
  const { member, seeds } = await startMembers(1);
  const { features } = gatewayCoreOf(await newClient(seeds));
  expect(coreOf(member).features.isEnabled()).toBe(false);
  await features.require();
  expect(features.isEnabled()).toBe(true);
  expect(gatewayCoreOf(await newClient(seeds)).features.isEnabled()).toBe(true);
  await expect(joinAsOlder(seeds[0]!, "supportsTransactions")).rejects.toMatchObject({
    code: "CLUSTER_MISMATCH",
  });
});

it("no keyspace becomes ordered while an older node is in the cluster", async () => {
  const { member, seeds } = await startMembers(1);
  await joinAsOlder(seeds[0]!, "supportsTransactions");
  for (const { kv } of [member, await newClient(seeds)]) {
    for (const name of ["counts", "new"]) {
      const opening = kv.openKeyspace(name, counterModule, null, ONE_SHARD, { ordered: true });
      await expect(opening).rejects.toMatchObject({ code: "UPGRADE_REQUIRED" });
    }
    await expect(kv.list("counts")).rejects.toMatchObject({ code: "NOT_ORDERED" });
    expect(await kv.listKeyspaces()).toEqual(["counts"]);
  }
});

it("a client enables a feature level, and a node below it is then refused", async () => {
  const { member, seeds } = await startMembers(2);
  const { features } = gatewayCoreOf(await newClient(seeds));
  expect(features.isSupported(FEATURE_LEVEL)).toBe(true);
  expect(features.isEnabled(FEATURE_LEVEL)).toBe(false);
  await features.require(FEATURE_LEVEL);
  expect(coreOf(member).features.isSupported(FEATURE_LEVEL + 1)).toBe(false);
  await expect.poll(() => coreOf(member).features.isEnabled(FEATURE_LEVEL)).toBe(true);
  await expect(joinAsOlder(seeds[0]!, "featureLevel")).rejects.toMatchObject({
    code: "CLUSTER_MISMATCH",
  });
});

it("a node announces its level again after an older seed has dropped it", async () => {
  const core = coreOf((await startMembers(1)).member);
  const { featureLevel, ...node } = core.fleet.nodes.get(core.nodeId)!;
  await core.fleetCommand({ type: "joinNode", node, now: Date.now() });
  await expect.poll(() => core.fleet.nodes.get(core.nodeId)?.featureLevel).toBe(FEATURE_LEVEL);
  expect(featureLevel).toBe(FEATURE_LEVEL);
});
