/** Access to a node's internals: its core, its replicas and their checksums. */

import { expect } from "vitest";
import type { RaftKVClient, RaftKVNode } from "../../../../ts/index.ts";
import type { Core } from "../../../../ts/node/core/core.ts";
import type { NodeLifecycle } from "../../../../ts/node/lifecycle.ts";
import type { Replica } from "../../../../ts/replica/host/replica.ts";
import { eventually } from "./waiting.ts";

export function coreOf(node: RaftKVNode): Core {
  return lifecycleOf(node).core();
}

/** The core through which a member or a client sends its calls. */
export function gatewayCoreOf(node: RaftKVNode | RaftKVClient): Core {
  return lifecycleOf(node as RaftKVNode).gateway().core;
}

/** Returns the keys of a keyspace that are in the node's cache of decoded values. */
export function cachedKeysOf(node: RaftKVNode, keyspace: string): unknown[] {
  const { index } = lifecycleOf(node).gateway().keyspaces.get(keyspace);
  return Array.from(index.values(), ({ key }) => key);
}

/** Returns the private lifecycle object that backs a node's public API. */
export function lifecycleOf(node: RaftKVNode): NodeLifecycle {
  return (node.fleet as unknown as { endpoint: NodeLifecycle }).endpoint;
}

/** A node's replica of a group. */
export function replicaOf(node: RaftKVNode, group: string): Replica {
  const core = coreOf(node);
  const replica = core.host.replica(core.group(group)?.id ?? -1);
  if (replica === undefined) throw new Error(`no replica of ${group} here`);
  return replica;
}

/** Computes the current checksum of a replica. */
export function checksumOf(replica: Replica): string {
  const pass = replica.checksum();
  for (;;) {
    const checksum = pass.next(Number.POSITIVE_INFINITY);
    if (checksum !== null) {
      pass.close();
      return checksum;
    }
  }
}

/** Waits until all replicas of a group serve and have the same applied index and checksum. */
export async function waitForEqualReplicas(
  nodes: readonly RaftKVNode[],
  group: string,
): Promise<void> {
  await eventually(`equal replicas of ${group}`, () => {
    const replicas = nodes.map((node) => replicaOf(node, group));
    if (!replicas.every(({ whole }) => whole)) return false;
    // The last consistency check is still current if only its own entries were applied since.
    const [first] = replicas as [Replica];
    const isSettled = replicas.every(
      ({ applied, verified }) => applied === first.applied && verified > first.applied - 3,
    );
    return isSettled && replicas.every((replica) => checksumOf(replica) === checksumOf(first));
  });
}

/** Asserts that all replicas of a group currently have the same checksum. */
export async function expectEqualReplicas(
  nodes: readonly RaftKVNode[],
  group: string,
): Promise<void> {
  const sums = nodes.map((node) => checksumOf(replicaOf(node, group)));
  expect(new Set(sums).size).toBe(1);
}

/**
 * Waits until a node with a single shard has evicted `count` of its keys to disk. Keys are evicted
 * by ranges of hashes, so their share equals that of the bytes.
 */
export async function waitForEvictedKeys(
  node: RaftKVNode,
  shard: string,
  count: number,
): Promise<void> {
  const core = coreOf(node);
  const evicted = () => {
    const { keys = 0, bytes = 1 } = core.engine.shardInfo(core.group(shard)?.id ?? -1) ?? {};
    return keys * (1 - core.engine.statistics().shardBytes / bytes);
  };
  await eventually(`${count} evicted keys of ${shard}`, () => evicted() >= count);
}
