/** The keyspace on which two builds are compared. */
import {
  createNode,
  type Keyspace,
  type RaftKVNode,
  SplitMergePolicy,
  type ValuePerKey,
} from "raft-kv";
import type { Contender } from "./contender.ts";

type Command = { set: unknown } | "increment";

/** A module of plain values, with set, get and increment. */
export const registers: ValuePerKey<unknown, string, Command, unknown, "get", unknown> = {
  command: (previous, _size, _key, arg) => {
    if (arg !== "increment") return ["ok", 1, arg.set, 0];
    const next = (typeof previous === "number" ? previous : 0) + 1;
    return [next, 1, next, 0];
  },
  query: (value) => [value, 1],
};

/** A keyspace that runs `registers`. */
export type Registers = Keyspace<string, Command, unknown, "get", unknown>;

/** The exports that the benchmark needs from a build. */
export interface Build {
  readonly createNode: typeof createNode;
  readonly SplitMergePolicy: typeof SplitMergePolicy;
}

/** A node and its `registers` keyspace. */
export interface Store {
  readonly node: RaftKVNode;
  readonly keyspace: Registers;
}

/** Opens a node with one keyspace of one shard. */
export async function openStore(
  dataDir: string,
  build: Build = { createNode, SplitMergePolicy },
): Promise<Store> {
  const node = build.createNode({ dataDir });
  try {
    await node.fleet.activate("bench");
    await node.kv.init();
    const policy = new build.SplitMergePolicy({ maxShards: 1 });
    const keyspace = await node.kv.openKeyspace("registers", registers, null, policy);
    return { node, keyspace };
  } catch (error) {
    // A node that stays open keeps the process alive.
    await node.close();
    throw error;
  }
}

/** Adapts a keyspace to the `Contender` operations. */
export function operationsOf(keyspace: Registers): Contender {
  return {
    set: (key: string, value: string) => keyspace.command(key, { set: value }),
    get: (key: string) => keyspace.query(key, "get"),
  };
}
