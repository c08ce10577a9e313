/** Projects as users have them: the packed package beside what npm brings, and servers of Next.js in them. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { pack } from "./pack.mjs";
import { run, ScriptError } from "./steps.mjs";

/** What a project of Next.js needs, and where its command is there. */
export const NEXT_PACKAGES = ["next", "react", "react-dom"];
export const NEXT = "node_modules/next/dist/bin/next";
/** Next.js reports nothing from here, and listens on a port of its own. */
export const NEXT_ENV = {
  ...process.env,
  NEXT_TELEMETRY_DISABLED: "1",
  HOSTNAME: "127.0.0.1",
  PORT: "0",
};
/** How long a server of Next.js may take until it listens. */
export const START_MS_MAX = 60_000;

/**
 * Works in a project that has the files of a folder and some packages, and removes it.
 * @param {string} folder
 * @param {readonly string[]} packages
 * @param {(project: string) => Promise<void>} work
 */
export async function inProject(folder, packages, work) {
  const project = mkdtempSync(join(tmpdir(), "raft-kv-project-"));
  try {
    const tarballs = await pack(join(project, "tarballs"));
    cpSync(folder, project, { recursive: true });
    writeFileSync(join(project, "package.json"), '{ "name": "a-service", "private": true }');
    const install = ["install", "--prefer-offline", "--no-audit", "--no-fund"];
    await run("npm", [...install, ...tarballs, ...packages], { cwd: project, quiet: true });
    await work(project);
  } finally {
    rmSync(project, { recursive: true });
  }
}

/**
 * Starts a server of Next.js, and resolves once it listens.
 * @param {string} project
 * @param {readonly string[]} args
 * @param {Readonly<Record<string, string>>} [env] further variables
 * @returns {Promise<{ url: string, kill: () => Promise<unknown> }>}
 */
export async function startNext(project, args, env = {}) {
  const child = spawn(process.execPath, args, { cwd: project, env: { ...NEXT_ENV, ...env } });
  const ended = once(child, "close");
  const kill = () => {
    child.kill("SIGKILL");
    return ended;
  };
  child.stderr.resume();
  const timer = setTimeout(kill, START_MS_MAX);
  try {
    for await (const line of createInterface({ input: child.stdout })) {
      const [, port] = /http:\/\/(?:127\.0\.0\.1|localhost):(\d+)/.exec(line) ?? [];
      if (port !== undefined) return { url: `http://127.0.0.1:${port}`, kill };
    }
    throw new ScriptError(`${args.join(" ")} has ended without listening`);
  } finally {
    clearTimeout(timer);
    child.stdout.resume();
  }
}
