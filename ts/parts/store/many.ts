/** Writes to several keys of a store, which succeed or fail one by one. */
import { RaftKVError, type WriteOutcome } from "../../base/errors.ts";
import { invalidOption } from "../../base/validation.ts";

/** All writes of a call are sent at once, which keeps their order with later calls. */
export const MANY_KEYS_MAX = 100_000;

/** Copies the list of a call. @throws `INVALID_OPTION` */
export function listOf<T>(name: string, items: Iterable<T>, expected: string): T[] {
  if (typeof items !== "object" || typeof items?.[Symbol.iterator] !== "function")
    throw invalidOption(`The list of ${name}`, items, expected);
  const list: T[] = [];
  for (const item of items) {
    if (list.push(item) > MANY_KEYS_MAX) {
      const message = `One call takes at most ${MANY_KEYS_MAX} ${name}. Split them into several calls.`;
      throw new RaftKVError("INVALID_OPTION", message);
    }
  }
  return list;
}

/** Waits for all writes and returns their results. @throws the first error, with `outcomes` */
export async function allWritten(writes: readonly Promise<unknown>[]): Promise<unknown[]> {
  try {
    return await Promise.all(writes);
  } catch {
    throw partialError(await Promise.allSettled(writes));
  }
}

function partialError(settled: readonly PromiseSettledResult<unknown>[]): RaftKVError {
  const outcomes = settled.map(outcomeOf);
  const count = (outcome: WriteOutcome) => outcomes.filter((it) => it === outcome).length;
  const at = settled.findIndex(({ status }) => status === "rejected");
  const cause = (settled[at] as PromiseRejectedResult).reason as RaftKVError;
  const inDoubt = count("unknown") === 0 ? "" : `, and ${count("unknown")} may have been`;
  const isPartial = count("applied") > 0;
  const message =
    `${count("applied")} of ${outcomes.length} writes were applied, ${count("not applied")} were ` +
    `not${inDoubt}; error.outcomes says which. ` +
    (isPartial ? 'A call that is partly applied has the outcome "unknown". ' : "") +
    `The first failure is at index ${at}: ${cause.message}`;
  const outcome = count("not applied") === outcomes.length ? "not applied" : "unknown";
  const { code, action, keyspace, index, shard, group, node } = cause;
  const place = { keyspace, index, shard, group, node };
  const error = new RaftKVError(code, message, { cause, outcome, action, ...place });
  return Object.assign(error, { outcomes });
}

function outcomeOf(write: PromiseSettledResult<unknown>): WriteOutcome {
  if (write.status === "fulfilled") return "applied";
  return (write.reason as RaftKVError).outcome ?? "unknown";
}
