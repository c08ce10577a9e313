/** Finds the values whose index terms a model's `upgrade` changes. */
import { copyValue } from "../../base/codec/value.ts";
import type { StoredIndex } from "../../base/indexes/definition.ts";
import { InvalidTerm, TermReader } from "../../base/indexes/terms.ts";
import type { ModelUpgrade } from "./module.ts";

/** A value as the application sees it, and the indexes in which the stored one has other terms. */
export interface Difference {
  readonly value: unknown;
  readonly indexes: readonly number[];
}

/** `upgrade` throws, or its result must not be stored. */
export const UNCONVERTIBLE: unique symbol = Symbol("unconvertible");

/** Replicas index stored values, so a value must be stored converted if its terms differ. */
export class TermConverter {
  readonly upgrade: ModelUpgrade;
  /** Set when a write meets a stored value whose terms differ, which it may then convert. */
  hasMetOutdated = false;
  private readonly readers: readonly (readonly [index: number, reader: TermReader])[];
  private readonly onFailure: (() => void) | undefined;

  /** `onFailure` is called when `convert` must leave a value as it is, although it may differ. */
  constructor(upgrade: ModelUpgrade, indexes: readonly StoredIndex[], onFailure?: () => void) {
    this.onFailure = onFailure;
    this.upgrade = upgrade;
    this.readers = indexes.map((index) => [index.number, new TermReader(index)]);
  }

  /** Returns `null` if the indexes list a stored value as they would list the upgraded one. */
  compare(stored: unknown): Difference | typeof UNCONVERTIBLE | null {
    if (stored === undefined) return null;
    const { upgrade } = this;
    try {
      const value = upgrade.run(stored);
      if (value === stored) return null;
      const indexes = this.differing(stored, value);
      if (indexes.length === 0) return null;
      // Otherwise every new leader would convert the value once more.
      const again = upgrade.run(value);
      if (again !== value && this.differing(value, again).length > 0) return UNCONVERTIBLE;
      upgrade.check(value);
      return { value, indexes };
    } catch {
      return UNCONVERTIBLE;
    }
  }

  /** The value to store in place of this one. It shares no object with the application. */
  convert(value: unknown): unknown {
    const difference = this.compare(value);
    if (difference === null) return value;
    try {
      if (difference !== UNCONVERTIBLE) return copyValue(difference.value);
    } catch {
      // The result cannot be stored.
    }
    this.onFailure?.();
    return value;
  }

  /** A stored value as the application sees it, if it can. */
  upgraded(stored: unknown): unknown {
    try {
      const value = stored === undefined ? stored : this.upgrade.run(stored);
      if (value !== stored) this.hasMetOutdated ||= this.differing(stored, value).length > 0;
      return value;
    } catch {
      return stored;
    }
  }

  private differing(one: unknown, other: unknown): number[] {
    const found: number[] = [];
    for (const [index, reader] of this.readers)
      if (!isListedAlike(reader, one, other)) found.push(index);
    return found;
  }
}

function isListedAlike(reader: TermReader, one: unknown, other: unknown): boolean {
  const [first, second] = [reader.entriesOf(one), reader.entriesOf(other)];
  if (first instanceof InvalidTerm || second instanceof InvalidTerm)
    return first instanceof InvalidTerm && second instanceof InvalidTerm;
  if (first.length !== second.length) return false;
  if (first.length > 0) return first.every((terms, at) => terms === second[at]);
  return (reader.findObstacle(one) === null) === (reader.findObstacle(other) === null);
}
