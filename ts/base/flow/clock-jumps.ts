/**
 * Tells code that sleeps until a shard time that the clock has jumped. Timers do not follow such a
 * jump. It is only a hint to look again, so all nodes of the process share it.
 */

const listeners = new Set<() => void>();

/** Calls `wake` on every jump, until the returned function is called. */
export function onClockJump(wake: () => void): () => void {
  listeners.add(wake);
  return () => listeners.delete(wake);
}

/** Announces that a test has advanced the clock. */
export function announceClockJump(): void {
  for (const wake of [...listeners]) wake();
}
