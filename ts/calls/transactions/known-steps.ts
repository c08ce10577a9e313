/** Answers a store's steps in a callback if their results do not depend on stored values. */
import { decodeValue } from "../../base/codec/value.ts";
import type { IndexSet } from "../../base/indexes/definition.ts";
import { TermChecks } from "../../shard/module/term-checks.ts";
import type { Operation } from "../../shard/protocol/transaction-messages.ts";
import type { PlannedKey } from "./plan.ts";

/**
 * The most that a key's draft and earlier commands may take when a `set` joins them. They are sent
 * although they are overwritten, and count towards the transaction's size.
 */
const OVERWRITTEN_BYTES_MAX: number = 4 * 1024;

const termChecks = new WeakMap<IndexSet, TermChecks>();

/**
 * Adds each `set` to its key's operations, so that it runs at the commit and reads nothing, and
 * answers a later `get` from it. Deferred commands join those operations only afterwards.
 */
export class KnownSteps {
  /** How many of a key's operations it has added. */
  private readonly counts = new Map<PlannedKey, number>();

  /** Returns the command's result, or `undefined` if it has to run now. */
  command(key: PlannedKey, operation: Operation): true | undefined {
    const value = valueAfter(key, operation);
    if (value === undefined || key.bytes - key.keyBytes > OVERWRITTEN_BYTES_MAX) return undefined;
    if (!fitsIndexes(key, value)) return undefined;
    this.counts.set(key, key.operations.push(operation));
    return true;
  }

  /** Returns the query's result, or `undefined` if it has to run. */
  query(key: PlannedKey, [, argument]: Operation): unknown {
    const last = key.operations.at(-1);
    if (last === undefined || decodeValue(argument) !== key.keyspace.puts?.valueQuery)
      return undefined;
    return valueAfter(key, last);
  }

  /** The commands that it has answered, and that the key's draft does not include. */
  pendingOn(key: PlannedKey): readonly Operation[] {
    return key.operations.slice(0, this.counts.get(key) ?? 0);
  }

  /** Removes those commands from the commit, because the draft now includes them. */
  markDrafted(key: PlannedKey): void {
    for (const command of key.operations.splice(0)) key.recordCommand(command);
    this.counts.delete(key);
  }

  /** The key on which one of them has failed at the commit, if any. */
  findRefused(): PlannedKey | undefined {
    for (const [key, count] of this.counts) if ((key.thrownBy ?? count) < count) return key;
    return undefined;
  }
}

/** A new copy of the value that a command stores, if it is a valid put without a condition. */
function valueAfter({ keyspace, key }: PlannedKey, [, argument]: Operation): unknown {
  const put = keyspace.puts?.asPut?.(key, decodeValue(argument));
  return put?.ifAbsent === false ? put.value : undefined;
}

function fitsIndexes({ keyspace: { name, indexes }, key }: PlannedKey, value: unknown): boolean {
  if (indexes === undefined) return true;
  const checks = termChecks.getOrInsertComputed(indexes, () => new TermChecks(name, indexes));
  return checks.check(key, value) === null;
}
