/** Handles termination signals and closed output pipes. */
import { once } from "node:events";

/** The period of the keep-alive timer. Open servers do not keep the process alive. */
const KEEP_ALIVE_MS = 60_000;

const reader = new AbortController();
/** Aborted when the reader of stdout closes the pipe. */
export const stdoutClosed: AbortSignal = reader.signal;
/** Write errors that their caller handles. The stream emits them as well. */
const reported = new WeakSet<Error>();

/** Lets the command finish, discarding its output, if a reader such as `head` exits early. */
export function ignoreBrokenPipes(): void {
  for (const output of [process.stdout, process.stderr]) {
    output.on("error", (error: NodeJS.ErrnoException) => {
      if (error.code !== "EPIPE" && !reported.has(error)) throw error;
      if (error.code === "EPIPE" && output === process.stdout) reader.abort();
    });
  }
}

/** Resolves once stdout has taken the text or its reader has gone. Rejects on other errors. */
export function writeToStdout(text: string): Promise<void> {
  return new Promise((resolve, reject) => {
    process.stdout.write(text, (error?: NodeJS.ErrnoException | null) => {
      if (error?.code === "EPIPE") reader.abort();
      if (!error || error.code === "EPIPE") return resolve();
      reported.add(error);
      reject(error);
    });
  });
}

/** Keeps the process alive until SIGINT, SIGTERM or a closed stdout. */
export async function waitForShutdown(): Promise<void> {
  if (stdoutClosed.aborted) return;
  const held = setInterval(() => undefined, KEEP_ALIVE_MS);
  await Promise.race([
    once(process, "SIGINT"),
    once(process, "SIGTERM"),
    once(stdoutClosed, "abort"),
  ]);
  clearInterval(held);
}

/**
 * Resolves on SIGINT, SIGTERM or Windows' SIGBREAK. Repeats are ignored, since `npx` forwards a
 * terminal's signal.
 */
export function terminationSignal(): Promise<void> {
  return new Promise((resolve) => {
    for (const name of ["SIGINT", "SIGTERM", "SIGBREAK"]) process.on(name, () => resolve());
  });
}

/** Lets `work` clean up before SIGINT or SIGTERM ends the process. Repeating it exits at once. */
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
