/** The interface to a cluster's idempotency keys of commands. Field names are wire format. */
import { type CommandId, unpackIds } from "../shard/protocol/command-id.ts";
import type { HashRange } from "../shard/protocol/status.ts";
import type { ShardPosition } from "./types.ts";

/** A `Registration` of a keyspace or group. */
type Registration = {
  readonly name: string;
  readonly number?: number | undefined;
  readonly owner?: string | undefined;
};

/** Selects the IDs on a range of key hashes. */
export interface IdQuery extends HashRange {
  /** Only those stored after this position. All were, if it is from another history. */
  readonly after?: ShardPosition | undefined;
  /** Only those stored up to this version. */
  readonly upTo?: number | undefined;
  /** Where the previous page ended. */
  readonly resume?:
    | { readonly group: number; readonly end: number; readonly segment: number }
    | undefined;
}

/** At most one segment's IDs, including forgotten ones. After a split or merge, some may come again. */
export interface IdPage {
  /** See `packIds`. */
  readonly ids: Uint8Array;
  readonly next: IdQuery | null;
}

/** A cluster's idempotency keys. */
export interface IdStore {
  list(keyspace: Registration, query: IdQuery): Promise<IdPage>;
  /** Adds the IDs that are unknown, and forgets those without a reply. Idempotent. */
  write(keyspace: Registration, ids: readonly CommandId[]): Promise<void>;
}

/** Yields the selected IDs, and never an empty page. */
export async function* idPages(
  store: IdStore,
  { name, number }: Registration,
  first: IdQuery,
): AsyncGenerator<readonly CommandId[], void, undefined> {
  for (let query: IdQuery | null = first; query !== null;) {
    const { ids, next }: IdPage = await store.list({ name, number }, query);
    if (ids.length > 0) yield unpackIds(ids);
    query = next;
  }
}
