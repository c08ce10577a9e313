/** Finds out which keyspaces share a group, and keeps them busy. */

import { expect } from "vitest";
import { raftGroupOf } from "../../../../ts/cluster/placement/group.ts";
import type { RaftKVNode } from "../../../../ts/index.ts";
import type { TestCluster, TestNode } from "../../../../ts/tools/testing/index.ts";
import { coreOf } from "../support/internals.ts";
import { counterModule } from "../support/modules.ts";
import { eventually } from "../support/waiting.ts";

/** The Raft group of a keyspace's first shard, or `undefined` while it is in a transfer. */
export function groupOf(node: RaftKVNode, keyspace: string): number | undefined {
  const { keyspaces, fleet } = coreOf(node);
  const [shard] = keyspaces?.directory?.keyspaces.get(keyspace)?.shards ?? [];
  const record = shard && fleet.groups.byId(shard.group);
  return record && shard.lock === null ? raftGroupOf(record) : undefined;
}

/** Waits until these keyspaces are in this many groups. */
export function waitForGroups(
  node: RaftKVNode,
  keyspaces: readonly string[],
  count: number,
): Promise<boolean> {
  return eventually(`${keyspaces} in ${count} groups`, () => {
    const groups = new Set(keyspaces.map((name) => groupOf(node, name)));
    return !groups.has(undefined) && groups.size === count;
  });
}

/** Waits for a shard's preferred leader. Another leads while it is the first to have a new module. */
export function settledLeader(cluster: TestCluster, shard: string): Promise<TestNode> {
  return eventually(`the preferred leader of ${shard}`, async () => {
    const leader = await cluster.leaderOf(shard);
    const core = coreOf(leader);
    return core.group(shard)?.members[0] === core.nodeId && leader;
  });
}

/** Opens keyspaces of counters, one after another. */
export async function openCounters({ kv }: RaftKVNode, names: readonly string[]): Promise<void> {
  await kv.init();
  for (const name of names) await kv.openKeyspace(name, counterModule);
}

/** Counts on a key in each keyspace and reads it back, until the returned function is called. No call may fail. */
export function keepCounting(node: RaftKVNode, names: readonly string[]): () => Promise<void> {
  const { kv } = node;
  let isStopped = false;
  const key = `counted by ${coreOf(node).nodeName}`;
  const callers = Promise.all(
    names.map(async (name) => {
      let count = Number((await kv.query(name, key, "get")) ?? 0);
      do {
        expect(await kv.command(name, key, "add")).toBe(++count);
        expect(await kv.query(name, key, "get")).toBe(count);
      } while (!isStopped);
    }),
  );
  callers.catch(() => undefined); // Reported when they are stopped.
  return async () => {
    isStopped = true;
    await callers;
  };
}
