/** Helpers for the tests of ordered listing. */
import type { Key, Keyspace, ListOptions, RaftKVNode } from "../../../../ts/index.ts";
import { type MapCommand, mapModule } from "../support/modules.ts";

export type MapKeyspace = Keyspace<unknown, MapCommand, "ok", "get", unknown>;

export const FOUR_SHARDS = { minShards: 4, maxShards: 4 };

/** Opens the ordered keyspace "map" on a member or a client. */
export async function openOrdered(
  { kv }: Pick<RaftKVNode, "kv">,
  policy: { minShards?: number; maxShards: number } = FOUR_SHARDS,
): Promise<MapKeyspace> {
  await kv.init();
  return kv.openKeyspace("map", mapModule, null, policy, { ordered: true });
}

/** The numbers from `start` to below `end`. */
export function range(start: number, end: number): number[] {
  return Array.from({ length: end - start }, (_, at) => start + at);
}

/** Sets each key to itself, or to `value`. */
export async function fill(map: MapKeyspace, keys: readonly Key[], value?: unknown): Promise<void> {
  for (let at = 0; at < keys.length; at += 1_000) {
    const batch = keys.slice(at, at + 1_000);
    await Promise.all(batch.map((key) => map.command(key, { set: value ?? key }, { retry: 30 })));
  }
}

/** Follows the cursors, and returns the keys of each page. `between` runs after every page. */
export async function pagesOf(
  map: MapKeyspace,
  options: ListOptions = {},
  between?: () => Promise<unknown>,
): Promise<unknown[][]> {
  const pages: unknown[][] = [];
  let { cursor } = options;
  do {
    const page = await map.list({ retry: 30, ...options, cursor });
    pages.push(page.entries.map(({ key }) => key));
    cursor = page.cursor;
    await between?.();
  } while (cursor !== undefined);
  return pages;
}

/** All keys of a listing. */
export async function keysOf(map: MapKeyspace, options: ListOptions = {}): Promise<unknown[]> {
  return (await pagesOf(map, options)).flat();
}
