/** Splits and merges whose coordinator, the directory leader, does not lead the shards. */
import { expect, it } from "vitest";
import type { RaftKVNode } from "../../../../ts/index.ts";
import { startCluster } from "../support/cluster.ts";
import { counterModule } from "../support/modules.ts";

it("shards split and merge when their leader is not the directory leader", async () => {
  const { nodes } = await startCluster(3);
  await Promise.all(nodes.map((node) => node.kv.init()));
  const [asked] = nodes as [RaftKVNode];
  const groups = await asked.fleet.admin.groups();
  const directory = groups.find(({ name }) => name === "RaftKV.Keyspaces")?.leader;
  expect(directory).toEqual(expect.any(String));
  const names = await Promise.all(nodes.map((node) => node.fleet.nodeName()));
  // Only a node that has the code leads shards.
  const leader = nodes[names.findIndex((name) => name !== directory)] as RaftKVNode;
  const counters = await leader.kv.openKeyspace("counters", counterModule, null, { maxShards: 4 });
  const keys = Array.from({ length: 2_000 }, (_, at) => `key-${at}`);
  const addToAll = () => Promise.all(keys.map((key) => counters.command(key, "add")));
  expect(new Set(await addToAll())).toEqual(new Set([1]));

  const { to } = await asked.fleet.admin.split("counters_0");
  expect(new Set(await addToAll())).toEqual(new Set([2]));
  expect(await asked.fleet.whereisLeader(to)).toBe(await leader.fleet.nodeName());

  await asked.fleet.admin.merge(to);
  expect(new Set(await addToAll())).toEqual(new Set([3]));
});
