/** Runs the live-vote example. */
import { fileURLToPath } from "node:url";
import { expect } from "vitest";
import { type Running, startCommand } from "../../integration/process/support/programs.ts";

const PROGRAM = fileURLToPath(new URL("../../../examples/live-vote/main.mjs", import.meta.url));

export async function start(): Promise<{ running: Running; url: string }> {
  const running = startCommand(process.execPath, [PROGRAM, "0"]);
  const line = await running.line((text) => text.startsWith("open "));
  return { running, url: line.split(" ")[1] as string };
}

export async function end({ process: child, ended }: Running): Promise<void> {
  child.kill("SIGTERM");
  // Windows ends the process without running its handler.
  expect(await ended).toMatchObject({ code: process.platform === "win32" ? null : 0, errors: "" });
}
