/** How an engine affects the lifetime of its process. */
import { type ChildProcess, fork } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { afterEach, expect, test } from "vitest";
import { needsLinux } from "../../../platform.ts";
import { open } from "./support.ts";

const CHILD = fileURLToPath(new URL("child.mjs", import.meta.url));

const children: ChildProcess[] = [];

afterEach(() => {
  for (const child of children.splice(0)) child.kill("SIGKILL");
});

function start(mode: string, ...parameters: string[]): ChildProcess {
  const stdio = ["ignore", "inherit", "inherit", "ipc"] as const;
  const child = fork(CHILD, [mode, ...parameters], { stdio: [...stdio] });
  children.push(child);
  return child;
}

/** Resolves to the exit code. The test times out if the child never exits. */
async function exitOf(child: ChildProcess): Promise<number | null> {
  const [code] = await once(child, "exit");
  return code;
}

test("a process exits after close", async () => {
  expect(await exitOf(start("close"))).toBe(0);
});

test("a process exits after unref and leaves its data intact", async () => {
  const dataDir = mkdtempSync(join(tmpdir(), "raft-kv-process-"));
  try {
    expect(await exitOf(start("unref", dataDir))).toBe(0);
    const { engine } = await open({ dataDir, clusterName: "child" });
    expect(engine.storedGroups().map(({ group }) => group)).toEqual([1]);
    await engine.close();
  } finally {
    rmSync(dataDir, { recursive: true });
  }
});

test("an open engine keeps its process alive", async () => {
  const child = start("hold");
  await once(child, "message");
  const ended = exitOf(child);
  child.disconnect();
  // Long enough for an empty event loop to end many times over; a slow machine cannot fail this.
  const timer = new Promise((resolve) => setTimeout(resolve, 1000, "alive"));
  expect(await Promise.race([ended, timer])).toBe("alive");
  child.kill("SIGKILL");
  await ended;
});

test("a process can exit with operations in flight", async () => {
  expect(await exitOf(start("exit"))).toBe(7);
});

test("200 open/close cycles leak no resources", async (context) => {
  needsLinux(context, "/proc");
  const child = start("rounds");
  const [[early, late]] = (await once(child, "message")) as [[number[], number[]]];
  // Pooled resources fluctuate, whereas a leak grows with every cycle.
  const tolerance = 8;
  for (const [at, count] of late.entries()) expect(count).toBeLessThan(early[at]! + tolerance);
  expect(await exitOf(child)).toBe(0);
});

test("opening on a worker thread gives a typed error", async () => {
  const child = start("worker");
  const [message] = await once(child, "message");
  expect(message).toMatchObject({ code: "INVALID_ARGUMENT" });
  expect(message.message).toContain("worker threads are not supported yet");
  expect(await exitOf(child)).toBe(0);
});

test("terminating a worker closes its client and no other engine", async (context) => {
  needsLinux(context, "/proc");
  const child = start("terminate");
  const message = once(child, "message");
  expect(await exitOf(child)).toBe(0);
  const [[early, late]] = await message;
  expect(late - early).toBeLessThan(10);
});

test("the addon outlives the worker that first loaded it", async () => {
  const child = fork(fileURLToPath(new URL("workers-only.mjs", import.meta.url)));
  children.push(child);
  expect(await exitOf(child)).toBe(0);
});
