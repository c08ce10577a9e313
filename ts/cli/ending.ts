/** What ends verbs that go on until they are asked to end, and does not end the others. */
import { once } from "node:events";

/** How often the process is woken: what is open meanwhile holds none. */
const HOLD_MS = 60_000;

const reader = new AbortController();
/** Aborted once nobody reads the standard output any more. */
export const unread: AbortSignal = reader.signal;

/** Whoever reads may stop early, as `head` does. The verb goes on, and what it prints is dropped. */
export function outliveReaders(): void {
  for (const output of [process.stdout, process.stderr]) {
    output.on("error", (error: NodeJS.ErrnoException) => {
      if (error.code !== "EPIPE") throw error;
      if (output === process.stdout) reader.abort();
    });
  }
}

/**
 * Resolves when the process is asked to end, by Ctrl-C, from elsewhere, or by a reader that has left;
 * holds it until then.
 */
export async function askedToEnd(): Promise<void> {
  if (unread.aborted) return;
  const held = setInterval(() => undefined, HOLD_MS);
  await Promise.race([once(process, "SIGINT"), once(process, "SIGTERM"), once(unread, "abort")]);
  clearInterval(held);
}

/** Lets work tidy up before Ctrl-C or SIGTERM ends the process. A second one ends it at once. */
export async function interruptible<T>(work: (signal: AbortSignal) => Promise<T>): Promise<T> {
  const ending = new AbortController();
  const end = (name: NodeJS.Signals) => ending.abort(name);
  process.once("SIGINT", end).once("SIGTERM", end);
  try {
    return await work(ending.signal);
  } finally {
    process.off("SIGINT", end).off("SIGTERM", end);
    if (ending.signal.aborted) process.kill(process.pid, ending.signal.reason);
  }
}
