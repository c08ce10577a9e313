/** Runs `raft-kv serve` processes on loopback. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { type Running, scratchDirectory } from "../process/support/programs.ts";
import { startRaftKv } from "./support.ts";

/** A server, with the fields of its ready message. */
export interface Server extends Running {
  readonly node: string;
  readonly address: string;
  readonly admin: string;
}

/** Starts a server and waits until it is ready. `args` can override the directory and ports. */
export async function serve(
  args: readonly string[] = [],
  environment: Record<string, string> = {},
): Promise<Server> {
  const running = startServer(["--json", ...args], environment);
  return { ...running, ...JSON.parse(await running.line((line) => line.includes('"ready"'))) };
}

/** Starts a server without waiting for it. */
export function startServer(
  args: readonly string[],
  environment: Record<string, string> = {},
): Running {
  const defaults = Object.entries({
    "--data": scratchDirectory(),
    "--listen": "127.0.0.1:0",
    "--admin": "0",
  })
    .filter(([name]) => !args.includes(name))
    .flat();
  return startRaftKv(["serve", ...defaults, ...args], environment);
}

/** Writes a module file and returns the arguments that select it. */
export function moduleFile(source: string, name = "keyspaces.mjs"): string[] {
  const path = join(scratchDirectory(), name);
  writeFileSync(path, source);
  return ["--module", path];
}
