/** A store as of a snapshot. */
import type { Store } from "./store.ts";

const READ_METHODS = [
  "get",
  "getMany",
  "ttl",
  "list",
  "entries",
  "count",
  "keys",
  "index",
] as const;

/**
 * The methods of a {@link Store} that read, all as of one moment. Once the snapshot's callback has
 * ended, they reject with `SNAPSHOT_EXPIRED`.
 */
export type StoreSnapshot<Value = unknown> = Pick<Store<Value>, (typeof READ_METHODS)[number]>;

/** Offers only the reads of a store whose keyspace is pinned. */
export function readsOf<Value>(store: Store<Value>): StoreSnapshot<Value> {
  return Object.fromEntries(READ_METHODS.map((name) => [name, store[name].bind(store)])) as never;
}
