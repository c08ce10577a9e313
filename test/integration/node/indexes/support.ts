/** Helpers for the tests of declared indexes. */
import type { IndexDeclarations, KeyspaceIndex, RaftKVNode, Term } from "../../../../ts/index.ts";
import type { MapKeyspace } from "../listing/support.ts";
import { mapModule } from "../support/modules.ts";

export const INDEXES = { owner: ["tenant", "owner"], rank: ["stats.rank"] } as const;

/** Opens the keyspace "map" on a member or a client. */
export async function openIndexed(
  { kv }: Pick<RaftKVNode, "kv">,
  indexes: IndexDeclarations = INDEXES,
  policy: { minShards?: number; maxShards: number } = { minShards: 2, maxShards: 8 },
): Promise<MapKeyspace> {
  await kv.init();
  return kv.openKeyspace("map", mapModule, { indexes, policy });
}

/** Sets each key to a value whose rank is `rank(key)`. Even keys belong to "ada", others to "bob". */
export async function fillRanked(
  map: MapKeyspace,
  keys: readonly number[],
  rank: (key: number) => Term = (key) => -key,
): Promise<void> {
  const write = (key: number) => {
    const set = { tenant: "acme", owner: key % 2 ? "bob" : "ada", stats: { rank: rank(key) } };
    return map.command(key, { set }, { retry: 30 });
  };
  for (let at = 0; at < keys.length; at += 1_000)
    await Promise.all(keys.slice(at, at + 1_000).map(write));
}

/** The keys of an index's entries, in its order. */
export async function keysIn(
  index: Pick<KeyspaceIndex<unknown, never, unknown>, "entries">,
  options: Parameters<KeyspaceIndex<unknown, never, unknown>["count"]>[0] & {
    readonly reverse?: boolean;
  } = {},
): Promise<unknown[]> {
  const keys: unknown[] = [];
  for await (const { key } of index.entries({ retry: 30, ...options })) keys.push(key);
  return keys;
}
