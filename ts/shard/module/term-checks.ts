/** Rejects values that a declared index cannot hold. */

import type { IndexSet } from "../../base/indexes/definition.ts";
import { type InvalidTerm, TermReader } from "../../base/indexes/terms.ts";
import { Refusal } from "../../replica/machine/machine.ts";
import { describeOwner } from "./describe-key.ts";

/** Callers recognize the refusal by this text, so it is permanent. */
const REFUSAL = /^the index ([\w-]+) cannot hold /;

/**
 * Checks the values that commands produce against a keyspace's indexes. Replicas do not depend on
 * it: they set aside a key with an invalid term, however it was written.
 */
export class TermChecks {
  private readonly keyspace: string;
  private readonly readers: readonly TermReader[];

  constructor(keyspace: string, { indexes }: IndexSet) {
    this.keyspace = keyspace;
    this.readers = indexes.map((index) => new TermReader(index));
  }

  /** The refusal for a key's next value, or `null`. */
  check(key: unknown, value: unknown): Refusal | null {
    for (const reader of this.readers) {
      const invalid = reader.check(value);
      if (invalid !== null)
        return invalidTermRefusal(this.keyspace, reader.index.name, key, invalid);
    }
    return null;
  }
}

/** The refusal of a value that an index cannot hold. */
export function invalidTermRefusal(
  keyspace: string,
  index: string,
  key: unknown,
  { field, problem, rule }: InvalidTerm,
): Refusal {
  const message =
    `the index ${index} cannot hold the value for ${describeOwner(keyspace, key)}: ` +
    `the field ${field} is ${problem}. ${rule}. Convert the field, or leave it out`;
  return new Refusal("COMMAND_FAILED", message);
}

/** The name of the index if a refusal comes from `TermChecks`. */
export function indexOfInvalidTerm({ code, message }: Refusal): string | undefined {
  return code === "COMMAND_FAILED" ? REFUSAL.exec(message)?.[1] : undefined;
}
