/** Iterating over shard names while the shards merge. */
import { expect, it, vi } from "vitest";
import type { RaftKVNode } from "../../../../ts/index.ts";
import { NodeWorkflowPorts } from "../../../../ts/node/wiring/workflow-ports.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { counterModule } from "../support/modules.ts";
import { openNode } from "../support/nodes.ts";
import { eventually, shardNames } from "../support/waiting.ts";

it("the name of a shard removed by a merge behaves as an empty shard", async () => {
  const { kv, fleet } = await openNode();
  const policy = { maxShards: 4, minShards: 1 };
  const counters = await kv.registerKeyspace("kv", counterModule, null, policy);
  const keys = Array.from({ length: 50 }, (_, at) => `key-${at}`);
  for (const key of keys) await counters.command(key, "add");
  await fleet.admin.split("kv_0");
  const names = await shardNames({ kv }, "kv");
  expect(names.length).toBe(2);
  await fleet.admin.merge(names[1] as string);

  const listed = [];
  for (const name of names) {
    await kv.commandOnAllKeysInShard(name, "add");
    listed.push(await kv.listKeysInShard(name));
  }
  const leaders = await Promise.all(names.map((name) => fleet.whereisLeader(name)));
  expect(leaders).toEqual([await fleet.nodeName(), null]);
  expect(listed).toEqual([expect.arrayContaining(keys), []]);
  for (const key of keys) expect(await counters.query(key, "get")).toBe(2);
});

it("calls by shard name succeed throughout a merge", async () => {
  const { kv, fleet } = await openNode();
  const policy = { maxShards: 4, minShards: 1 };
  const counters = await kv.registerKeyspace("kv", counterModule, null, policy);
  for (let key = 0; key < 50; key++) await counters.command(`key-${key}`, "add");
  for (let round = 0; round < 5; round++) {
    await fleet.admin.split("kv_0");
    const names = await shardNames({ kv }, "kv");
    let merging = true;
    const merge = fleet.admin.merge(names[1] as string).finally(() => {
      merging = false;
    });
    while (merging) {
      for (const name of names) {
        await kv.commandOnAllKeysInShard(name, "add");
        await kv.listKeysInShard(name);
      }
    }
    await merge;
  }
});

it("each key is listed in exactly one shard at every step of a merge", async () => {
  const { kv, fleet } = await openNode();
  const counters = await kv.registerKeyspace("kv", counterModule, null, { maxShards: 4 });
  const keys = Array.from({ length: 50 }, (_, at) => `key-${at}`).sort();
  for (const key of keys) await counters.command(key, "add");
  await fleet.admin.split("kv_0");
  const names = await shardNames({ kv }, "kv");

  const listings: unknown[] = [];
  const { command } = NodeWorkflowPorts.prototype;
  using _ = vi.spyOn(NodeWorkflowPorts.prototype, "command").mockImplementation(async function (
    this: NodeWorkflowPorts,
    ...given
  ) {
    if (given[0].type === "advance") {
      const listed = await Promise.all(names.map((name) => kv.listKeysInShard(name)));
      listings.push(listed.flat().sort());
    }
    return command.apply(this, given);
  });
  await fleet.admin.merge(names[1] as string);
  expect(listings.length).toBeGreaterThan(1);
  for (const listed of listings) expect(listed).toEqual(keys);
});

it("a new shard never appears empty on a node whose directory lags", async () => {
  const policy = { maxShards: 4, minShards: 1 };
  const open = ({ kv }: Pick<RaftKVNode, "kv">) =>
    kv.openKeyspace("kv", counterModule, null, policy);
  await using cluster = await createTestCluster({ start: open });
  const keys = Array.from({ length: 50 }, (_, at) => `key-${at}`);
  const { nodes } = cluster;
  for (const key of keys) await (nodes[0] as TestNode).kv.command("kv", key, "add");
  for (let round = 0; round < 6; round++) {
    // One of the nodes leads the directory and sees the new shard before the others.
    const first = nodes[round % nodes.length] as TestNode;
    const split = cluster.split("kv");
    const names = await eventually("the new shard", async () => {
      const found = await shardNames(first, "kv");
      return found.length === 2 && found;
    });
    const added = names[1] as string;
    const listed = await Promise.all(nodes.map(({ kv }) => kv.listKeysInShard(added)));
    for (const found of listed) expect(found.length).toBeGreaterThan(0);
    await split;
    await cluster.merge("kv");
  }
});
