/**
 * The gates for peers of 0.4.0 and the refusal of older ones, on this release with altered messages.
 * `scripts/test-upgrade.mjs` mixes real builds.
 */
import { beforeEach, expect, it, onTestFinished, vi } from "vitest";
import { ClusterMember } from "../../../ts/cluster/membership/cluster-member.ts";
import type { JoiningNode } from "../../../ts/cluster/placement/commands.ts";
import { FEATURE_LEVEL } from "../../../ts/cluster/placement/feature-level.ts";
import { createNode, openStore, type RaftKVNode } from "../../../ts/index.ts";
import { PROBE_CALL, ROUTES_CALL } from "../../../ts/node/client/route-server.ts";
import { keepLevelLow } from "../node/support/feature-level.ts";
import { coreOf, gatewayCoreOf } from "../node/support/internals.ts";
import { counterModule } from "../node/support/modules.ts";
import { QUICK, scratchDirectory } from "../node/support/nodes.ts";
import { newClient, ONE_SHARD, startMembers } from "./members.ts";

const ADVICE = { code: "CLUSTER_MISMATCH", message: expect.stringContaining("stop all nodes") };

beforeEach(keepLevelLow);

/** Starts a node that describes itself as 0.4.0 does, or with a lower level. */
async function joinAsOlder(seed: string, featureLevel = 3): Promise<RaftKVNode> {
  const members = ClusterMember.prototype as unknown as { description(): JoiningNode };
  const { description } = members;
  const dataDir = scratchDirectory();
  const spy = vi.spyOn(members, "description").mockImplementation(function (this: unknown) {
    const own = description.call(this);
    return own.zone === "older" ? { ...own, featureLevel, version: "0.4.0" } : own;
  });
  const node = createNode({
    ...QUICK,
    listen: "127.0.0.1:0",
    seeds: [seed],
    dataDir,
    logger: null,
  });
  onTestFinished(() => node.close().finally(() => spy.mockRestore()));
  await node.fleet.activate("older");
  await node.kv.init();
  return node;
}

it("transactions are enabled at their first use, also by a client, and not by a level", async () => {
  const { member, seeds } = await startMembers(1);
  const { features } = gatewayCoreOf(await newClient(seeds));
  await member.kv.openKeyspace("ordered", counterModule, null, ONE_SHARD, { ordered: true });
  await features.require(FEATURE_LEVEL);
  expect(await coreOf(member).features.mayHaveTransactions()).toBe(false);
  await features.enableTransactions();
  expect(features.hasTransactions()).toBe(true);
  expect(gatewayCoreOf(await newClient(seeds)).features.hasTransactions()).toBe(true);
});

it("members and clients cannot enable a level while an older node is in the cluster", async () => {
  const { member, seeds } = await startMembers(1);
  const { nodeName } = coreOf(await joinAsOlder(seeds[0]!));
  for (const caller of [member, await newClient(seeds)]) {
    const { features } = gatewayCoreOf(caller);
    await expect(features.require(FEATURE_LEVEL)).rejects.toMatchObject({
      code: "UPGRADE_REQUIRED",
      outcome: "not applied",
      message: expect.stringContaining(nodeName),
    });
    expect(features.isSupported(FEATURE_LEVEL)).toBe(false);
  }
});

it("a bulk command with a prefix is refused while a leader could ignore the prefix", async () => {
  const { member, seeds } = await startMembers(1);
  await joinAsOlder(seeds[0]!);
  const counts = await member.kv.openKeyspace("tenants", counterModule, { policy: ONE_SHARD });
  await counts.command(["a", 1], "add");
  await expect(counts.commandOnAllKeys("add", { prefix: ["a"] })).rejects.toMatchObject({
    code: "UPGRADE_REQUIRED",
    outcome: "not applied",
  });
  expect(await counts.commandOnAllKeys("add")).toBe(1);
});

it("an index is refused while a member could not keep it", async () => {
  const { member, seeds } = await startMembers(1);
  await joinAsOlder(seeds[0]!);
  for (const { kv } of [member, await newClient(seeds)]) {
    const opening = openStore({ kv, indexes: { name: ["name"] } });
    await expect(opening).rejects.toMatchObject({ code: "UPGRADE_REQUIRED" });
  }
  expect(await member.kv.listIndexes("store")).toEqual([]);
});

it("a snapshot is refused while a member could not pin its shards", async () => {
  const { member, seeds } = await startMembers(1);
  const { nodeName } = coreOf(await joinAsOlder(seeds[0]!));
  await expect.poll(() => coreOf(member).fleet.nodes.size).toBe(2);
  for (const { kv } of [member, await newClient(seeds)]) {
    await expect(kv.snapshot(["counts"], () => 1)).rejects.toMatchObject({
      code: "UPGRADE_REQUIRED",
      message: expect.stringContaining(nodeName),
    });
  }
});

it("an application starts during a rolling upgrade", async () => {
  const { member, seeds } = await startMembers(1);
  await joinAsOlder(seeds[0]!);
  const own = { durability: "buffered", ordered: true } as const;
  await member.kv.openKeyspace("new", counterModule, null, ONE_SHARD, own);
  expect(await member.kv.atomic().command("new", "k", "add").commit({ id: "a" })).toEqual([1]);
  const store = await openStore({ kv: (await newClient(seeds)).kv });
  expect(await store.increment("k")).toBe(1);
});

it("a client enables a feature level, and a node below it is then refused", async () => {
  const { member, seeds } = await startMembers(2);
  const { features } = gatewayCoreOf(await newClient(seeds));
  expect(features.isSupported(FEATURE_LEVEL)).toBe(true);
  expect(features.isEnabled(FEATURE_LEVEL)).toBe(false);
  await features.require(FEATURE_LEVEL);
  expect(coreOf(member).features.isSupported(FEATURE_LEVEL + 1)).toBe(false);
  await expect.poll(() => coreOf(member).features.isEnabled(FEATURE_LEVEL)).toBe(true);
  await expect(joinAsOlder(seeds[0]!)).rejects.toMatchObject({
    code: "CLUSTER_MISMATCH",
  });
});

it("a client of 0.4.0 that asks for its levels does not enable transactions", async () => {
  const { member, seeds } = await startMembers(1);
  const { calls } = gatewayCoreOf(await newClient(seeds));
  const { nodeId, features } = coreOf(member);
  for (const level of [2, 3])
    expect(await calls.call(nodeId, { type: "enableTransactions", level }, 30_000)).toBe(level);
  expect(await features.mayHaveTransactions()).toBe(false);
});

it("a client from before 0.4.0 is refused with advice, also when it probes again", async () => {
  const { member, seeds } = await startMembers(1);
  const { calls } = gatewayCoreOf(await newClient(seeds));
  for (const type of [ROUTES_CALL, PROBE_CALL])
    await expect(calls.call(coreOf(member).nodeId, { type }, 30_000)).rejects.toMatchObject(ADVICE);
});

it("a client refuses a member from before 0.4.0 with advice", async () => {
  const { member, seeds } = await startMembers(1);
  const core = coreOf(member);
  const node = { ...core.fleet.nodes.get(core.nodeId)!, featureLevel: 2 };
  await core.fleetCommand({ type: "joinNode", node, now: Date.now() });
  await expect(newClient(seeds)).rejects.toMatchObject(ADVICE);
});

it("a new node from before 0.4.0 is refused with advice", async () => {
  const { seeds } = await startMembers(1);
  await expect(joinAsOlder(seeds[0]!, 2)).rejects.toMatchObject(ADVICE);
});
