/** Calls the user's `query` and checks what it returns. */
import { copyValue, isPrimitive } from "../codec/index.ts";
import { Refusal } from "../machine/machine.ts";
import { faultyAmount, isAmount } from "./command.ts";
import { describeOwner, describeThrown, describeValue, ignoreRejection } from "./describe.ts";
import type { ShardEntry } from "./entry.ts";
import type { CommandContext, ValuePerKey } from "./module.ts";
import type { ShardObserver } from "./observer.ts";

/** When the life of the value ends that a query sees at present. */
let ends: number | undefined;

/** Queries are not replicated: theirs are the time and chance of the replica that answers. */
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
      throw new Error("context.endsAt is only to be read there: a command can change it");
    },
  };
}

/** The context of queries on a node that goes by the system's clock. */
export const QUERY_CONTEXT: CommandContext = queryContext(() => Date.now());

/** Where a query's load is counted. */
export interface LoadCounter {
  load: number;
}

/** By itself: asking whether something is a promise costs as much as the rest of an answer. */
function copied(ret: unknown): unknown {
  ignoreRejection(ret);
  return copyValue(ret);
}

/** Answers a query from an entry: the result, not shared with the state, or a refusal. */
export function answerQuery(
  keyspace: string,
  module: ValuePerKey,
  counter: LoadCounter,
  entry: Pick<ShardEntry, "key" | "value" | "size">,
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
        const copy = isPrimitive(ret) ? ret : copied(ret);
        counter.load += load;
        observer?.answered?.(value, size, entry.key, argument, ret);
        return copy;
      }
      fault = faultyAmount("load", load);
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

/** Does a query ask for something else, on a value whose life ends? */
export function isAskedWithin(): boolean {
  return ends !== undefined;
}

/** The same for a value whose life ends, or 0: the program's function sees when. */
export function answerMortalQuery(
  keyspace: string,
  module: ValuePerKey,
  counter: LoadCounter,
  entry: Pick<ShardEntry, "key" | "value" | "size"> & { readonly ends: number },
  argument: unknown,
  observer: ShardObserver | null,
  context: CommandContext,
): unknown {
  const outer = ends;
  ends = entry.ends === 0 ? undefined : entry.ends;
  try {
    return answerQuery(keyspace, module, counter, entry, argument, observer, context);
  } finally {
    ends = outer;
  }
}
