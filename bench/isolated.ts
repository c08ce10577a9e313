/** Runs each workload in its own process, so that its heap and JIT state cannot affect the next. */
import { type ForkOptions, fork } from "node:child_process";
import type { Context, Result, Workload } from "./suite.ts";

/** Runs a workload in a child process started with `args`. */
export async function runIsolated(
  { name, title }: Workload,
  args: readonly string[],
  { log }: Pick<Context, "log">,
): Promise<Result> {
  const start = performance.now();
  try {
    return await runChild<Result>(name, args);
  } catch (error) {
    const failure = error instanceof Error ? error.message : String(error);
    log(`  failed: ${failure}`);
    const seconds = (performance.now() - start) / 1000;
    return { workload: name, title, seconds, lines: [], failure };
  }
}

/** Forks this program for the named task and returns its result. Rejects if it sends none. */
export function runChild<Sent>(
  name: string,
  args: readonly string[],
  options: ForkOptions = {},
): Promise<Sent> {
  return new Promise((resolve, reject) => {
    const child = fork(process.argv[1] ?? "", [...args, "--isolated", name], {
      ...options,
      execArgv: [...(options.execArgv ?? []), "--expose-gc"],
    });
    let result: { sent: Sent } | undefined;
    child.on("message", (message) => {
      result = { sent: message as Sent };
    });
    child.once("exit", (code, signal) => {
      if (result !== undefined) resolve(result.sent);
      else reject(new Error(`the workload's process exited with ${signal ?? code}`));
    });
  });
}

/** Sends a result to the parent process. */
export async function sendResult(result: object): Promise<void> {
  await new Promise((resolve) => process.send?.(result, resolve));
}
