/** Restores a cached value that a failed query may have modified, since it was not frozen. */
import type { NativeEngine } from "../../replica/addon/engine-types.ts";
import { Refusal } from "../../replica/machine/machine.ts";
import type { ValuePerKey } from "../module/module.ts";
import type { AnyCachedKey } from "./cached-key.ts";
import { readCommitted } from "./committed.ts";

/** Passes a query's answer through. If it has failed with `copies: false`, restores the value. */
export function restoreOnFailure(
  engine: NativeEngine,
  module: ValuePerKey,
  key: AnyCachedKey,
  answer: unknown,
): unknown {
  if (answer instanceof Refusal && answer.code === "QUERY_FAILED" && module.copies === false)
    restoreValue(engine, key);
  return answer;
}

/** Large Maps are read-only to every query, so only the data around them can have changed. */
function restoreValue(engine: NativeEngine, key: AnyCachedKey): void {
  const { former, chunked } = key;
  if (key.first !== null) {
    key.former = former?.chunked ? { ...former, value: former.chunked.readRest() } : null;
  } else if (chunked !== null) {
    key.value = chunked.readRest();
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
