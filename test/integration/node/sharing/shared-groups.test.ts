/** Which keyspaces share a Raft group, and how shards leave it while calls continue. */

import { setTimeout as sleep } from "node:timers/promises";
import { afterAll, beforeAll, describe, expect, it, vi } from "vitest";
import { ShardSteps } from "../../../../ts/node/wiring/shard-steps.ts";
import {
  createTestCluster,
  type TestCluster,
  type TestNode,
} from "../../../../ts/tools/testing/index.ts";
import { coreOf } from "../support/internals.ts";
import { counterModule } from "../support/modules.ts";
import { eventually } from "../support/waiting.ts";
import { groupOf, keepCounting, openCounters, settledLeader, waitForGroups } from "./support.ts";

const NAMES = ["first", "second", "third"];

describe("three members", () => {
  let cluster: TestCluster;
  let node: TestNode;

  /** Opens a keyspace on all members, and waits until it is in the others' group. */
  const open = async (name: string) => {
    for (const member of cluster.nodes) await openCounters(member, [name]);
    await waitForGroups(node, [...NAMES, name], 1);
  };
  const decisionsOf = (name: string) =>
    coreOf(node)
      .keyspaces?.directory?.keyspaces.get(name)
      ?.settings.decisions?.map(({ text }) => text);

  beforeAll(async () => {
    cluster = await createTestCluster({ start: (member) => openCounters(member, NAMES) });
    node = cluster.nodes[0] as TestNode;
    await waitForGroups(node, NAMES, 1);
    await cluster.settled();
  });
  afterAll(() => cluster.close());

  it("logs a round of writes to several keyspaces as one entry", async () => {
    const leader = await settledLeader(cluster, "first_0");
    const { engine } = coreOf(leader);
    const lastIndex = async () =>
      (await engine.groupStatus(groupOf(leader, "first") as number)).lastIndex;
    const [before, rounds] = [await lastIndex(), 100];
    for (let round = 0; round < rounds; round++)
      await Promise.all(NAMES.map((name) => leader.kv.command(name, "round", "add")));
    // Consistency checks add entries, and the engine's thread may begin a round between two parts.
    expect((await lastIndex()) - before).toBeLessThan(2 * rounds);
  });

  it("keeps explicit policies, in-memory keyspaces and other options apart", async () => {
    await node.kv.openKeyspace("explicit", counterModule, null, { maxShards: 1 });
    await node.kv.openKeyspace("volatile", counterModule, null, undefined, {
      durability: "memory",
    });
    await node.kv.openKeyspace("single", counterModule, null, undefined, { replicas: 1 });
    await waitForGroups(node, ["first", "explicit", "volatile", "single"], 4);
    for (const name of ["explicit_0", "volatile_0"])
      expect(coreOf(node).group(name)?.sharedGroup).toBeUndefined();
  });

  it("moves only the shard that transferLeader names, which keeps its name and its watches", async () => {
    await open("pinned");
    const leader = await settledLeader(cluster, "first_0");
    const other = cluster.nodes.find((member) => member !== leader) as TestNode;
    const pinned = await node.kv.openKeyspace("pinned", counterModule);
    const counts = (async () => {
      const seen: unknown[] = [];
      for await (const { key, after } of pinned.watch()) {
        if (key === "last") break;
        seen.push(after);
      }
      return seen;
    })();
    await node.kv.command("pinned", "first", "add");
    const stop = keepCounting(other, [...NAMES, "pinned"]);

    await node.fleet.admin.transferLeader("pinned_0", other.name);
    await stop();
    expect(await node.kv.shards("pinned")).toMatchObject([
      { name: "pinned_0", leader: other.name },
    ]);
    expect((await cluster.leaderOf("first_0")).name).toBe(leader.name);

    await node.kv.command("pinned", "last", "add");
    const length = Number(await node.kv.query("pinned", `counted by ${other.name}`, "get"));
    expect(await counts).toEqual([1, ...Array.from({ length }, (_, before) => before + 1)]);
  });

  it("has moved a shard by the time that its stricter durability is confirmed", async () => {
    await open("strict");
    const stop = keepCounting(node, ["first", "strict"]);
    await node.kv.setKeyspaceOptions("strict", { durability: "fsync" });
    const { keyspaces, fleet } = coreOf(node);
    const [shard] = keyspaces?.directory?.keyspaces.get("strict")?.shards ?? [];
    expect(fleet.groups.byId(shard?.group ?? 0)?.durability).toBe("fsync");
    expect(coreOf(node).group("first_0")?.durability).toBeUndefined();
    await stop();
    await expect
      .poll(() => decisionsOf("strict")?.at(-1))
      .toMatch(/^moved strict_0 to another group: its options/);
  });

  it("gives a shard a group of its own when its policy becomes explicit", async () => {
    await open("ruled");
    const stop = keepCounting(node, ["first", "ruled"]);
    await node.kv.setKeyspacePolicy("ruled", { maxShards: 4 });
    await waitForGroups(node, ["first", "ruled"], 2);
    await stop();
    expect(coreOf(node).group("ruled_0")?.sharedGroup).toBeUndefined();
  });

  it("splits and merges within the group", async () => {
    await open("halved");
    for (let key = 0; key < 20; key++) await node.kv.command("halved", key, "add");
    const stop = keepCounting(node, ["first", "halved"]);
    const { to } = await cluster.split("halved");
    expect(coreOf(node).group(to)?.sharedGroup).toBe(groupOf(node, "first"));
    await cluster.merge("halved", to);
    await stop();
    for (let key = 0; key < 20; key++) expect(await node.kv.query("halved", key, "get")).toBe(1);
  });

  it("splits a shard on request while a change of policy is moving it", async () => {
    await open("hurried");
    const { carryOut } = ShardSteps.prototype;
    const [moving, refused] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    using _steps = vi.spyOn(ShardSteps.prototype, "carryOut").mockImplementation(async function (
      this: ShardSteps,
      ...step
    ) {
      moving.resolve();
      await refused.promise;
      return carryOut.apply(this, step);
    });
    await node.kv.setKeyspacePolicy("hurried", { maxShards: 2, mergeThresholdRatio: 0 });
    await moving.promise;
    const split = node.fleet.admin.split("hurried_0");
    await Promise.race([split, sleep(200)]).finally(refused.resolve);
    await split;
    expect(await node.kv.shards("hurried")).toHaveLength(2);
  });

  it("removes a keyspace from every replica without disturbing the others", async () => {
    await open("removed");
    await node.kv.command("removed", "key", "add");
    const { id } = coreOf(node).group("removed_0") ?? { id: 0 };
    const stop = keepCounting(node, NAMES);
    await node.kv.deregisterKeyspace("removed");
    await eventually("the removal", () =>
      cluster.nodes.every((it) => coreOf(it).engine.shardInfo(id) === null),
    );
    await open("removed");
    await stop();
    expect(await node.kv.query("removed", "key", "get")).toBeUndefined();
  });

  it("keeps a failing hook to its own keyspace", async () => {
    let calls = 0;
    const onCommandCommitted = () => {
      calls++;
      throw new Error("the hook fails");
    };
    for (const { kv } of cluster.nodes)
      await kv.openKeyspace("hooked", counterModule, { untilDone: true, onCommandCommitted });
    await waitForGroups(node, ["first", "hooked"], 1);
    const stop = keepCounting(node, NAMES);
    await node.kv.command("hooked", "key", "add");
    await eventually("a second attempt", () => calls > 1);
    await stop();
  });
});

it("keeps every keyspace through the loss of the leader and a restart of all members", async () => {
  await using cluster = await createTestCluster({ start: (member) => openCounters(member, NAMES) });
  await waitForGroups(cluster.nodes[0] as TestNode, NAMES, 1);
  await cluster.settled();
  const leader = await cluster.leaderOf("first_0");
  const survivor = cluster.nodes.find((member) => member !== leader) as TestNode;
  const add = (count: number) =>
    Promise.all(
      NAMES.map(async (name) => expect(await survivor.kv.command(name, "key", "add")).toBe(count)),
    );
  await add(1);
  await cluster.kill(leader);
  await add(2);
  for (const member of cluster.nodes) if (member.running) await cluster.kill(member);
  await Promise.all(cluster.nodes.map((member) => cluster.restart(member)));
  await add(3);
});
