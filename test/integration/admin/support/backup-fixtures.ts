import { join } from "node:path";
import { HASH_END } from "../../../../ts/base/limits.ts";
import type { RaftKVNode } from "../../../../ts/index.ts";
import { mapModule } from "../../node/support/modules.ts";
import { scratchDirectory } from "../../node/support/nodes.ts";

export const KEYS = Array.from(Array(600).keys());
export const UPPER = `kv_${HASH_END / 2}`;

export function backupPath(): string {
  return join(scratchDirectory(), "backup");
}

export async function opened(node: RaftKVNode, minShards = 1): Promise<RaftKVNode> {
  await node.kv.openKeyspace("kv", mapModule, null, { minShards, maxShards: 16 });
  return node;
}

export async function setAll({ kv }: RaftKVNode, set: string): Promise<void> {
  await Promise.all(KEYS.map((key) => kv.command("kv", key, { set })));
}

export function getAll({ kv }: RaftKVNode): Promise<unknown[]> {
  return Promise.all(KEYS.map((key) => kv.query("kv", key, "get")));
}
