/** Restores a cached value that a failed query may have modified. */
import type { NativeEngine } from "../../replica/addon/engine-types.ts";
import { Refusal } from "../../replica/machine/machine.ts";
import type { AnyCachedKey } from "./cached-key.ts";
import { readCommitted } from "./committed.ts";
import { QueryAccess } from "./watched-map.ts";

/** Runs a query on a chunked value and tracks the entries that it accesses. */
export function runTracked(engine: NativeEngine, key: AnyCachedKey, query: () => unknown): unknown {
  const access = new QueryAccess();
  return restoreOnFailure(engine, key, access.during(query), access);
}

/**
 * Passes a query's answer through, restoring the value if the query failed. Queries receive the
 * cached value itself, so a failed one may have mutated it. With access tracking, only the accessed
 * chunks need checking.
 */
export function restoreOnFailure(
  engine: NativeEngine,
  key: AnyCachedKey,
  answer: unknown,
  access?: QueryAccess,
): unknown {
  if (answer instanceof Refusal && answer.code === "QUERY_FAILED")
    restoreValue(engine, key, access?.entries ?? null);
  return answer;
}

function restoreValue(engine: NativeEngine, key: AnyCachedKey, lent: QueryAccess["entries"]): void {
  const { former, chunked } = key;
  if (key.first !== null) {
    key.former = former?.chunked?.repair(lent) ? { ...former, value: former.chunked.root } : null;
  } else if (chunked?.repair(lent)) {
    key.value = chunked.root;
  } else if (key.isIdle) {
    key.unload();
  } else {
    // Keep the expiry time: a TTL extension may be in flight.
    const committed = readCommitted(engine, key.shard.group, key.encoded);
    key.value = committed.value;
    key.chunked = committed.chunked;
    key.savepoint = null;
  }
}
