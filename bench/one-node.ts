/** Temporary on-disk nodes for single-node workloads. */
import { join } from "node:path";
import {
  createNode,
  type Keyspace,
  type NodeOptions,
  type RaftKVFunctions,
  SplitMergePolicy,
  type ValuePerKey,
} from "raft-kv";
import type { Context, Outcome } from "./suite.ts";

/** Calls `use` with a new node, then closes the node. */
export async function withNode<Result>(
  { directory }: Pick<Context, "directory">,
  use: (kv: RaftKVFunctions) => Promise<Result>,
  options: NodeOptions = {},
): Promise<Result> {
  const node = createNode({ ...options, dataDir: join(directory, "store") });
  try {
    await node.fleet.activate("bench");
    await node.kv.init();
    return await use(node.kv);
  } finally {
    await node.close();
  }
}

/** Calls `use` with a single-shard keyspace on a new node, then closes the node. */
export function withShard<Value, Command, Ret, Query, QueryRet>(
  context: Context,
  module: ValuePerKey<Value, string, Command, Ret, Query, QueryRet>,
  use: (keyspace: Keyspace<string, Command, Ret, Query, QueryRet>) => Promise<Outcome>,
): Promise<Outcome> {
  return withNode(context, async (kv) => {
    const policy = new SplitMergePolicy({ maxShards: 1 });
    return use(await kv.openKeyspace("values", module, null, policy));
  });
}
