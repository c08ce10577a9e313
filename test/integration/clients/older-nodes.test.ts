/** Feature levels in a cluster with a node of the base level. */
import { expect, it, onTestFinished, vi } from "vitest";
import { ClusterMember } from "../../../ts/cluster/membership/cluster-member.ts";
import type { JoiningNode } from "../../../ts/cluster/placement/commands.ts";
import { FEATURE_LEVEL } from "../../../ts/cluster/placement/feature-level.ts";
import { createNode, openStore, type RaftKVNode } from "../../../ts/index.ts";
import { openQueue } from "../../../ts/parts/index.ts";
import { coreOf, gatewayCoreOf } from "../node/support/internals.ts";
import { counterModule } from "../node/support/modules.ts";
import { QUICK, scratchDirectory } from "../node/support/nodes.ts";
import { newClient, ONE_SHARD, startMembers } from "./members.ts";

/** Starts a node that describes itself as 0.2.0 does. */
async function joinAsOlder(seed: string): Promise<RaftKVNode> {
  const members = ClusterMember.prototype as unknown as { description(): JoiningNode };
  const { description } = members;
  const dataDir = scratchDirectory();
  const spy = vi.spyOn(members, "description").mockImplementation(function (this: unknown) {
    const own = description.call(this);
    const { featureLevel: _, ...older } = own;
    return own.zone === "older" ? { ...older, version: "0.2.0" } : own;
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

it("an application starts during a rolling upgrade, and only option changes wait", async () => {
  const { member, seeds } = await startMembers(1);
  await joinAsOlder(seeds[0]!);
  const own = { durability: "buffered", ordered: true } as const;
  await member.kv.openKeyspace("new", counterModule, null, ONE_SHARD, own);
  expect(await member.kv.atomic().command("new", "k", "add").commit({ id: "a" })).toEqual([1]);
  const store = await openStore({ kv: (await newClient(seeds)).kv });
  expect(await store.increment("k")).toBe(1);
  await expect(member.kv.setKeyspaceOptions("new", { replicas: 1 })).rejects.toMatchObject({
    code: "INVALID_ARGUMENT",
    message: expect.stringContaining("(0.2.0). Finish the upgrade first"),
  });
});

it("a queue stores JSON with repeated references as JSON while an older node remains", async () => {
  const { member, seeds } = await startMembers(1);
  await joinAsOlder(seeds[0]!);
  const queue = await openQueue<object[]>("jobs", { kv: member.kv });
  const { id } = await queue.add(Array(2).fill({ x: 1 }));
  const { data } = (await queue.get(id))!;
  expect(data).toEqual([{ x: 1 }, { x: 1 }]);
  expect(data[0]).not.toBe(data[1]);
});

it("a queue refuses what an older node would ignore, and keeps working", async () => {
  const { member, seeds } = await startMembers(1);
  await joinAsOlder(seeds[0]!);
  const queue = await openQueue("jobs", { kv: member.kv });
  const calls = [
    queue.add(0, { timeout: 1 }),
    queue.addMany([{ data: 0, keepId: 0 }]),
    (async () => queue.addCommand(0, { timeout: 1 }))(),
    queue.setLimits({ concurrency: 1 }),
    queue.cancel("1"),
    queue.drain(),
    queue.add(0, { attempts: 1 }),
  ];
  const outcomes = await Promise.all(
    calls.map((call) =>
      call.then(
        () => "done",
        ({ code }) => code,
      ),
    ),
  );
  expect(outcomes).toEqual([...Array(6).fill("UPGRADE_REQUIRED"), "done"]);
  await using _ = queue.work(({ postpone }) => postpone(1));
  await expect
    .poll(() => queue.get("1"))
    .toMatchObject({ stack: expect.stringContaining("0.4.0") });
});

it.each(["timeout", "keepId", "limit"])(
  "of a queue's features, a %s rules out a downgrade",
  async (name) => {
    const { member } = await startMembers(1);
    const queue = await openQueue("jobs", { kv: member.kv });
    await queue.add(0, { backoff: 60_000 });
    await using _ = queue.work(() => Promise.reject(new Error("failed")));
    await expect.poll(() => queue.counts()).toMatchObject({ delayed: 1 });
    expect([await queue.cancel("1"), await queue.drain()]).toEqual([true, 0]);
    expect(coreOf(member).features.isEnabled(2)).toBe(false);
    await (name === "limit" ? queue.setLimits({ concurrency: 1 }) : queue.add(0, { [name]: 5 }));
    expect(coreOf(member).features.isEnabled(3)).toBe(true);
  },
);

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

it("a node announces its level again after an older seed has dropped it", async () => {
  const core = coreOf((await startMembers(1)).member);
  const { featureLevel, ...node } = core.fleet.nodes.get(core.nodeId)!;
  await core.fleetCommand({ type: "joinNode", node, now: Date.now() });
  await expect.poll(() => core.fleet.nodes.get(core.nodeId)?.featureLevel).toBe(FEATURE_LEVEL);
  expect(featureLevel).toBe(FEATURE_LEVEL);
});
