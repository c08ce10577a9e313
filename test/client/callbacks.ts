/** Calls as a service makes them: each in a callback of its own. */
import { vi } from "vitest";

/** Calls a function in so many callbacks of one turn of the event loop, each of which seems to take so long. */
export function inCallbacks<T>(count: number, call: (at: number) => T, eachMs = 0): Promise<T[]> {
  const made: T[] = [];
  let clock: { mockRestore(): void } | undefined;
  setImmediate(() => {
    const start = Math.ceil(performance.now());
    clock = vi.spyOn(performance, "now").mockImplementation(() => start + made.length * eachMs);
  });
  for (let at = 0; at < count; at++) setImmediate(() => made.push(call(at)));
  return new Promise((resolve) => {
    setImmediate(() => {
      clock?.mockRestore();
      resolve(made);
    });
  });
}
