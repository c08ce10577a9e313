/** Makes calls the way a server does: each from its own callback. */
import { vi } from "vitest";

/** Runs `call` in `count` callbacks of one event-loop turn, with the clock stopped. */
export function inCallbacks<T>(count: number, call: (at: number) => T): Promise<T[]> {
  const made: T[] = [];
  let clock: { mockRestore(): void } | undefined;
  setImmediate(() => {
    const start = Math.ceil(performance.now());
    clock = vi.spyOn(performance, "now").mockReturnValue(start);
  });
  for (let at = 0; at < count; at++) setImmediate(() => made.push(call(at)));
  return new Promise((resolve) => {
    setImmediate(() => {
      clock?.mockRestore();
      resolve(made);
    });
  });
}
