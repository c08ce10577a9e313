/**
 * Remembers which cached values have passed a model's schema, so that a value is checked when it is
 * loaded and not on every call.
 *
 * A command may change a remembered object. It then checks the object again, or fails, which
 * discards the object. Anything else that changes a cached object must call `forgetCheck`.
 */

/** The check that each object has passed. */
let passed = new WeakMap<object, object>();

/** Whether `rememberCheck` still holds for a value. */
export function hasPassed(value: object, check: object): boolean {
  return passed.get(value) === check;
}

/** Records that a value has passed a check. */
export function rememberCheck(value: object, check: object): void {
  passed.set(value, check);
}

/** Called when a value has changed without a command. */
export function forgetCheck(value: unknown): void {
  passed.delete(value as object);
}

/** Called when a keyspace gets another module, since the former may have changed any value. */
export function forgetAllChecks(): void {
  passed = new WeakMap();
}
