/** What every simulation runs within: the process has its world's time, and a breach says how it is repeated. */
import type { World } from "./world.ts";

/** @throws what was breached, with the command `again` and the last things that happened */
export async function runIn<T>(world: World, again: string, run: () => Promise<T>): Promise<T> {
  const uninstall = world.time.install();
  const unhandled = (reason: unknown) =>
    world.time.fail(new Error(`unhandled: ${String(reason)}`, { cause: reason }));
  const others = process.listeners("unhandledRejection");
  process.removeAllListeners("unhandledRejection");
  process.on("unhandledRejection", unhandled);
  try {
    return await run();
  } catch (error) {
    const lines = [messageOf(error), `again by: ${again}`, ...world.recent.slice(-30)];
    throw new Error(lines.join("\n  "), { cause: error });
  } finally {
    process.removeListener("unhandledRejection", unhandled);
    for (const listener of others) process.on("unhandledRejection", listener);
    uninstall();
  }
}

/** What was thrown, in words. */
export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
