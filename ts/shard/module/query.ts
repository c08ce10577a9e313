/** Calls a module's `query` callback and validates its return value. */

import { copyValue, isPrimitive } from "../../base/codec/index.ts";
import {
  type CopyBudget,
  copyLent,
  isFrozenTree,
  isObject,
  Loan,
  mutableCopy,
} from "../../base/codec/loan.ts";
import { refuseNewProperties } from "../../base/codec/read-only-types.ts";
import { Refusal } from "../../replica/machine/machine.ts";
import { describeInvalidAmount, isAmount } from "./command.ts";
import { describeThrown, describeValue, ignoreRejection } from "./describe.ts";
import { describeOwner } from "./describe-key.ts";
import { withFunction } from "./failed-function.ts";
import { isIsolated } from "./isolation.ts";
import type { CommandContext, ValuePerKey } from "./module.ts";
import type { ShardObserver } from "./observer.ts";
import { SchemaViolation, schemaRefusal } from "./schema-refusal.ts";
import { mayWriteSilently } from "./sloppy-mode.ts";
import { TRIAL_BYTES, Trials } from "./trials.ts";

/**
 * Sloppy mode ignores an assignment to a frozen object. Each query therefore runs on copies at
 * first, which are compared afterwards, and goes on doing so if it may be such code.
 */
const trials = new Trials();

/** The expiry time of the value that is being queried. */
let ends: number | undefined;

/** Queries are not replicated, so they use local time and randomness. */
class QueryContext implements CommandContext {
  readonly random = (): number => Math.random();
  readonly #time: () => number;

  static {
    refuseNewProperties(QueryContext.prototype, "a query's context is read-only. Use a command");
  }

  constructor(time: () => number) {
    this.#time = time;
  }

  get now(): number {
    return this.#time();
  }

  get endsAt(): number | undefined {
    return ends;
  }

  set endsAt(_) {
    throw new Error("context.endsAt is read-only in a query; use a command to change it");
  }
}

/** Creates a query context with the given clock. */
export function queryContext(time: () => number): CommandContext {
  return new QueryContext(time);
}

/** The query context for a node that uses the system clock. */
export const QUERY_CONTEXT: CommandContext = queryContext(() => Date.now());

interface QueriedEntry {
  readonly key: unknown;
  readonly value: unknown;
  readonly size: number;
  /** The value was decoded for this query alone, so it need not be frozen. */
  readonly isCopy?: true;
}

/** Accumulates the load that queries report. */
export interface LoadCounter {
  load: number;
}

/** Counts the load of answers that need no call of `query`. `false`: this argument needs one. */
export function countValueAnswers(
  module: ValuePerKey,
  counter: LoadCounter,
  argument: unknown,
  count: number,
): boolean {
  if (module.valueQuery === undefined || argument !== module.valueQuery) return false;
  counter.load += count;
  return true;
}

/** Only called for objects: the promise check costs as much as the rest of a query. */
function copyResult(ret: unknown, value: unknown): unknown {
  if (ret === value) return copyLent(ret as object);
  ignoreRejection(ret);
  return copyValue(ret);
}

const REMEDY = "Only a command can change it: use toSorted() or the like, or change a copy";
/** V8's messages for a write to a frozen object, and that of `refuseChange`. */
const WRITE_ERROR =
  /read only (?:property|value)|not extensible|Cannot (?:delete|redefine) property|only a getter/;

/** The outcome of a query that has tried to write to a frozen value. */
const NEEDS_COPIES = Symbol("needs copies");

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
  const trial = isObject(entry.value) && isIsolated(module) ? trials.of(module, argument) : null;
  if (trial === null || trial.bytesLeft <= 0) {
    const answer = runOnce(keyspace, module, counter, entry, argument, observer, context, trial);
    if (trial === null || answer !== NEEDS_COPIES) return answer;
    // A write that changes nothing, such as sorting a sorted array, must not start to fail later.
    restartTrial(trial);
  }
  const answer = runOnce(keyspace, module, counter, entry, argument, observer, context, trial);
  if (trial.bytesLeft <= 0 && needsCopiesForever(module, entry, argument, context))
    trial.bytesLeft = Number.POSITIVE_INFINITY;
  return answer;
}

/** Without a `trial`, the value needs no protection. After it, the result may be `NEEDS_COPIES`. */
function runOnce(
  keyspace: string,
  module: ValuePerKey,
  counter: LoadCounter,
  entry: QueriedEntry,
  argument: unknown,
  observer: ShardObserver | null,
  context: CommandContext,
  trial: CopyBudget | null,
): unknown {
  const isOnTrial = trial !== null && trial.bytesLeft > 0;
  let { value } = entry;
  let loan: Loan | null = null;
  let isCalling = true;
  try {
    if (trial !== null && (isOnTrial || !isFrozenTree(value as object))) {
      loan = Loan.begin(trial);
      if (entry.isCopy !== true || isOnTrial) value = Loan.lend(value as object);
    }
    const { size, key } = entry;
    const outcome: unknown = module.query(value, size, key, argument, context);
    isCalling = false;
    if (!Array.isArray(outcome) || outcome.length !== 2) {
      ignoreRejection(outcome);
      const fault = `it must return [ret, load], not ${describeValue(outcome)}`;
      return queryFailed(keyspace, module, entry, argument, fault);
    }
    const ret: unknown = outcome[0];
    const load: unknown = outcome[1];
    if (!isAmount(load))
      return queryFailed(keyspace, module, entry, argument, describeInvalidAmount("load", load));
    const copy = isPrimitive(ret) ? ret : copyResult(ret, value);
    const isIntact = loan?.end() ?? true;
    loan = null;
    if (!isIntact && trial !== null) {
      // So that it fails every time.
      restartTrial(trial);
      return queryFailed(
        keyspace,
        module,
        entry,
        argument,
        `it changed its value, which is read-only. ${REMEDY}`,
      );
    }
    counter.load += load;
    // The query may have changed its copy of the key.
    observer?.answered?.(value, size, entry.key, argument, ret);
    return copy;
  } catch (thrown) {
    ignoreRejection(thrown);
    let fault = describeThrown(thrown);
    if (trial !== null && Error.isError(thrown) && WRITE_ERROR.test(fault)) {
      if (!isOnTrial) return NEEDS_COPIES;
      fault += `. A query's value is read-only. ${REMEDY}`;
    }
    return queryFailed(keyspace, module, entry, argument, fault, isCalling ? thrown : undefined);
  } finally {
    loan?.end();
  }
}

/** At the end of a trial, runs the query once more to see whether it can do without copies. */
function needsCopiesForever(
  module: ValuePerKey,
  { value, size, key }: QueriedEntry,
  argument: unknown,
  context: CommandContext,
): boolean {
  const query = (copy: object) => ignoreRejection(module.query(copy, size, key, argument, context));
  return mayWriteSilently(mutableCopy(value as object), query);
}

/** Gives a query copies again, because it has written to its value. */
function restartTrial(trial: CopyBudget): void {
  trial.bytesLeft = Math.max(trial.bytesLeft, TRIAL_BYTES);
}

function queryFailed(
  keyspace: string,
  module: ValuePerKey,
  entry: QueriedEntry,
  argument: unknown,
  fault: string,
  cause?: unknown,
): Refusal {
  if (SchemaViolation.is(cause)) return schemaRefusal("QUERY_FAILED", keyspace, entry.key, cause);
  const name = describeOwner(keyspace, entry.key);
  const refusal = new Refusal("QUERY_FAILED", `query of ${name}: ${fault}`, undefined, cause);
  return withFunction(refusal, module, argument);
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
