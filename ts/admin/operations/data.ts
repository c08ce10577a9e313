/** Data access with JSON keys, arguments and results. */
import type { Key } from "../../base/codec/key.ts";
import { HASH_END, KEYS_PAGE } from "../../base/limits.ts";
import { fromJson, toJson } from "../json.ts";
import { withKeyspace } from "../lookup.ts";
import type { AdminPorts } from "../ports.ts";
import type { Json, KeysView, StoredValue } from "../types.ts";

/** Reads a stored value without calling the module. */
export async function get(ports: AdminPorts, keyspace: string, key: Json): Promise<StoredValue> {
  const read = () => ports.value(keyspace, fromJson(key) as Key);
  const { value, size, shard } = await withKeyspace(ports, keyspace, read);
  const found = value !== undefined;
  return { found, value: found ? toJson(value) : null, size, shard };
}

/** Runs the module's command on a key. */
export async function command(
  ports: AdminPorts,
  keyspace: string,
  key: Json,
  argument: Json | undefined,
  id?: string,
): Promise<Json> {
  const [ownKey, arg] = [fromJson(key) as Key, fromJson(argument)];
  return toJson(
    await withKeyspace(ports, keyspace, () => ports.command(keyspace, ownKey, arg, id)),
  );
}

/** Runs the module's query on a key. */
export async function query(
  ports: AdminPorts,
  keyspace: string,
  key: Json,
  argument: Json | undefined,
): Promise<Json> {
  const [ownKey, arg] = [fromJson(key) as Key, fromJson(argument)];
  return toJson(await withKeyspace(ports, keyspace, () => ports.query(keyspace, ownKey, arg)));
}

/** Pagination options of `admin.keys`. */
export interface KeysOptions {
  /** The previous page's `next` cursor. Default 0. */
  readonly from?: number | undefined;
  /** Approximate page size, 1 to 1000. Default 1000. */
  readonly limit?: number | undefined;
}

/** Lists one page of keys in hash order. */
export async function keys(
  ports: AdminPorts,
  keyspace: string,
  { from = 0, limit = KEYS_PAGE }: KeysOptions = {},
): Promise<KeysView> {
  await withKeyspace(ports, keyspace, () => undefined);
  const found: Json[] = [];
  let next = from;
  while (found.length < limit && next < HASH_END) {
    const page = await ports.keys(keyspace, next, Math.min(KEYS_PAGE, limit - found.length));
    for (const key of page.keys) found.push(toJson(key));
    next = page.next;
  }
  return { keys: found, next: next < HASH_END ? next : null };
}
