/** Counts what each caller and worker of a process completes. */
import { untilServed } from "./service.mjs";

const counts = new Set();

/**
 * Registers a caller or worker. It calls `completed` after each success, and `end` when it stops.
 * @param {string} name
 */
export function trackProgress(name) {
  const counter = { name, completed: 0 };
  counts.add(counter);
  return {
    completed: () => void counter.completed++,
    end: () => void counts.delete(counter),
  };
}

/** Waits until each has completed something more, and reports like `untilServed`. */
export function untilProgress(limit) {
  const calls = [...counts].map((counter) => {
    const before = counter.completed;
    return [counter.name, async () => counter.completed > before];
  });
  return untilServed(calls, limit);
}
