/** Runs the built CLI. */
import { join } from "node:path";
import { expect } from "vitest";
import { type Ended, type Running, startCommand } from "../process/support/programs.ts";

const CLI = join(import.meta.dirname, "../../../dist/cli.mjs");

/** Starts a command. */
export function startRaftKv(
  args: readonly string[],
  environment: Record<string, string> = {},
): Running {
  return startCommand(process.execPath, [CLI, ...args], { FORCE_COLOR: "0", ...environment });
}

/** Runs a command to completion, without a terminal. */
export function raftKv(
  args: readonly string[],
  environment: Record<string, string> = {},
): Promise<Ended> {
  const { process: child, ended } = startRaftKv(args, environment);
  child.stdin?.end();
  return ended;
}

/** Checks a command's exit code and parses its JSON output. */
export async function json(ended: Promise<Ended>, code = 0): Promise<unknown> {
  const { output, errors, code: ending } = await ended;
  expect([ending, errors]).toEqual([code, ""]);
  return JSON.parse(output);
}
