/**
 * The value rules up to 0.2.0 (format 5): a Buffer is a Uint8Array, and private state is dropped
 * instead of rejected. They apply wherever all releases must compute the same result: when a
 * command log is applied, and in checksums.
 */

let isActive = false;

/** Whether the caller runs inside `withLegacyRules`. */
export function usesLegacyRules(): boolean {
  return isActive;
}

/** Runs synchronous `work` under the legacy rules. */
export function withLegacyRules<T>(work: () => T): T {
  const wasActive = isActive;
  isActive = true;
  try {
    return work();
  } finally {
    isActive = wasActive;
  }
}
