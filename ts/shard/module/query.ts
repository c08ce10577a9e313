/** Calls a module's `query` callback and validates its return value. */
import { copyValue, isPrimitive } from "../../base/codec/index.ts";
import { Refusal } from "../../replica/machine/machine.ts";
import { describeInvalidAmount, isAmount } from "./command.ts";
import { describeOwner, describeThrown, describeValue, ignoreRejection } from "./describe.ts";
import type { CommandContext, ValuePerKey } from "./module.ts";
import type { ShardObserver } from "./observer.ts";

/** The expiry time of the value that is being queried. */
let ends: number | undefined;

/** Creates a query context. Queries are not replicated, so they use local time and randomness. */
export function queryContext(time: () => number): CommandContext {
  return {
    get now(): number {
      return time();
    },
    random: () => Math.random(),
    get endsAt(): number | undefined {
      return ends;
    },
    set endsAt(_) {
      throw new Error("context.endsAt is read-only in a query; use a command to change it");
    },
  };
}

/** The query context for a node that uses the system clock. */
export const QUERY_CONTEXT: CommandContext = queryContext(() => Date.now());

interface QueriedEntry {
  readonly key: unknown;
  readonly value: unknown;
  readonly size: number;
}

/** Accumulates the load that queries report. */
export interface LoadCounter {
  load: number;
}

/** Only called for objects: the promise check costs as much as the rest of a query. */
function copyResult(ret: unknown): unknown {
  ignoreRejection(ret);
  return copyValue(ret);
}

/** Runs a query. Returns a copy of its result, or a `Refusal`. */
export function runQuery(
  keyspace: string,
  module: ValuePerKey,
  counter: LoadCounter,
  entry: QueriedEntry,
  argument: unknown,
  observer: ShardObserver | null,
  context = QUERY_CONTEXT,
): unknown {
  let fault: string;
  let cause: unknown;
  let isCalling = true;
  try {
    const { value, size, key } = entry;
    const outcome: unknown = module.query(value, size, key, argument, context);
    isCalling = false;
    if (Array.isArray(outcome) && outcome.length === 2) {
      const ret: unknown = outcome[0];
      const load: unknown = outcome[1];
      if (isAmount(load)) {
        const copy = isPrimitive(ret) ? ret : copyResult(ret);
        counter.load += load;
        observer?.answered?.(value, size, entry.key, argument, ret);
        return copy;
      }
      fault = describeInvalidAmount("load", load);
    } else {
      ignoreRejection(outcome);
      fault = `it must return [ret, load], not ${describeValue(outcome)}`;
    }
  } catch (thrown) {
    ignoreRejection(thrown);
    fault = describeThrown(thrown);
    if (isCalling) cause = thrown;
  }
  const name = describeOwner(keyspace, entry.key);
  return new Refusal("QUERY_FAILED", `query of ${name}: ${fault}`, undefined, cause);
}

/** Whether the caller is nested inside a query on an expiring value. */
export function isInExpiringQuery(): boolean {
  return ends !== undefined;
}

/** Like `runQuery`, but exposes the entry's expiry time (0 means never) as `context.endsAt`. */
export function runQueryWithExpiry(
  keyspace: string,
  module: ValuePerKey,
  counter: LoadCounter,
  entry: QueriedEntry & { readonly ends: number },
  argument: unknown,
  observer: ShardObserver | null,
  context: CommandContext,
): unknown {
  const outer = ends;
  ends = entry.ends === 0 ? undefined : entry.ends;
  try {
    return runQuery(keyspace, module, counter, entry, argument, observer, context);
  } finally {
    ends = outer;
  }
}
