/**
 * The cluster of a comparison of two builds: this process and two children. Each keyspace has one
 * shard, replicated on all three.
 */
import { createNode, type RaftKVFunctions, type RaftKVNode, SplitMergePolicy } from "raft-kv";
import { loadBuild } from "../compare.ts";
import { Member, until } from "../member-process.ts";
import { freePorts, type Network } from "./peers.ts";
import { registers } from "./raft-kv.ts";
import { MEMBERS, memberOptions } from "./serve.ts";

/** Bounds the search for keyspaces with distinct leaders. Each node leads about one in three. */
const KEYSPACES_MAX = 50;

/** How long a leader must have stayed to count as stable. */
const STABLE_MS = 3000;

export interface Cluster {
  readonly node: RaftKVNode;
  readonly members: readonly Member[];
  /** Each process leads one of these. */
  readonly keyspaces: readonly string[];
  close(): Promise<void>;
}

/** @param folder A built checkout to run instead of this build. */
export async function startCluster(
  directory: string,
  network: Network,
  folder?: string,
): Promise<Cluster> {
  const [own, ...others] = memberOptions(directory, await freePorts(MEMBERS), network);
  const build = folder === undefined ? { createNode } : await loadBuild(folder);
  const node = build.createNode(own);
  const members = others.map((other) => new Member(other, folder));
  const close = async () => {
    await Promise.all(members.map((member) => member.stop()));
    await node.close();
  };
  try {
    await Promise.all([node.fleet.activate("bench"), ...members.map((member) => member.start())]);
    await node.kv.init();
    return { node, members, keyspaces: await openKeyspaces(node, members), close };
  } catch (error) {
    await close();
    throw error;
  }
}

/** Opens keyspaces until every process leads one, and returns one of each. */
async function openKeyspaces(node: RaftKVNode, members: readonly Member[]): Promise<string[]> {
  const byLeader = new Map<string, string>();
  for (let at = 0; at < KEYSPACES_MAX; at++) {
    const name = `registers-${at}`;
    await node.kv.openKeyspace(name, registers, null, new SplitMergePolicy({ maxShards: 1 }));
    await Promise.all(members.map((member) => member.call("openRegisters", name)));
    byLeader.getOrInsert(await stableLeader(node, name), name);
    if (byLeader.size === MEMBERS) return [...byLeader.values()];
  }
  throw new Error(`too few distinct leaders among ${KEYSPACES_MAX} keyspaces`);
}

/** Waits until the only shard has all its replicas and a stable leader, and returns the leader. */
export async function stableLeader(
  { kv }: { readonly kv: RaftKVFunctions },
  keyspace: string,
): Promise<string> {
  let leader: string | null = null;
  let since = 0;
  await until(`a leader of ${keyspace}`, async () => {
    const [shard] = await kv.shards(keyspace);
    const isReplicated = shard?.members.length === MEMBERS;
    if (!isReplicated || shard.leader === null || shard.leader !== leader) {
      leader = shard?.leader ?? null;
      since = performance.now();
    }
    return isReplicated && leader !== null && performance.now() - since > STABLE_MS;
  });
  return leader ?? "";
}
