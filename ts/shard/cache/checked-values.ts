/**
 * Remembers which cached values have passed a model's schema, so that a value is checked when it is
 * loaded and not on every call.
 *
 * A command may change a remembered object. It then checks the object again, or fails, which
 * discards the object. Anything else that changes a cached object must call `forgetCheck`.
 */
import { HiddenFields } from "../../base/codec/hidden-fields.ts";
import { isObject } from "../../base/codec/loan.ts";

/** The number of times that all checks were forgotten. */
let epoch = 0;

/** The check that an object has passed. A WeakMap would cost a command as much as its schema. */
class Passed extends HiddenFields {
  #check: object | null = null;
  #epoch = 0;

  static has(value: object, check: object): boolean {
    const record = #check in value ? value : Object.isExtensible(value) ? null : frozen.get(value);
    return record != null && record.#check === check && record.#epoch === epoch;
  }

  /** Leaves the objects of models without a schema as they are. */
  static copy(from: unknown, to: object): void {
    if (isObject(from) && #check in from && from.#epoch === epoch) Passed.set(to, from.#check);
    else if (#check in to) to.#check = null;
  }

  static set(value: object, check: object | null): void {
    const record =
      #check in value
        ? value
        : Object.isExtensible(value)
          ? new Passed(value)
          : frozen.getOrInsertComputed(value, () => new Passed({}));
    record.#check = check;
    record.#epoch = epoch;
  }
}

/** The records of objects that cannot take further fields. */
const frozen = new WeakMap<object, Passed>();

/** Whether `rememberCheck` still holds for a value. */
export function hasPassed(value: object, check: object): boolean {
  return Passed.has(value, check);
}

/** Records that a value has passed a check. */
export function rememberCheck(value: object, check: object): void {
  Passed.set(value, check);
}

/** Makes `to`, an exact copy of `from` or the holder of its encoding, count as checked alike. */
export function copyCheck(from: unknown, to: object): void {
  Passed.copy(from, to);
}

/** Called when a value has changed without a command. */
export function forgetCheck(value: object): void {
  Passed.set(value, null);
}

/** Called when a keyspace gets another module, since the former may have changed any value. */
export function forgetAllChecks(): void {
  epoch++;
}
