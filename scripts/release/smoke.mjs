/**
 * `node scripts/release/smoke.mjs DIR PLATFORM [-- COMMAND...]`: installs the tarballs for a
 * platform such as linux-arm64-gnu from DIR, and runs the programs in test/repo/package and the crash
 * test. COMMAND replaces `node`, for example with an emulator. It needs no development dependencies
 * or network, so it runs in a plain Node.js container.
 */
import { cpSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { ROOT, run, ScriptError, script, step } from "../steps.mjs";
import { testCrashes } from "./crash.mjs";
import { platformFlags, readRelease } from "./tarballs.mjs";

const PROGRAMS = join(ROOT, "test/repo/package");

await script(async () => {
  const { positionals } = parseArgs({ allowPositionals: true });
  const [folder, platform, command = process.execPath, ...args] = positionals;
  if (!folder || !platform) throw new ScriptError("usage: smoke.mjs DIR PLATFORM [-- COMMAND...]");
  const { main, platforms } = await readRelease(folder);
  const binary = platforms.find(({ name }) => name === `${main.name}-${platform}`);
  if (binary === undefined) throw new ScriptError(`${folder} has no package for ${platform}`);
  const cwd = mkdtempSync(join(tmpdir(), "raft-kv-smoke-"));
  try {
    cpSync(PROGRAMS, cwd, { recursive: true });
    writeFileSync(join(cwd, "package.json"), '{ "private": true }');
    // npm applies the platform flags only to optional dependencies.
    const flags = ["--offline", "--no-audit", "--save-optional", ...platformFlags(binary)];
    await run("npm", ["install", ...flags, main.path, binary.path], { cwd, quiet: true });
    // A program under QEMU cannot start `process.execPath`, so it is told the whole command.
    const node = [command, ...args];
    const env = { ...process.env, RAFT_KV_HOME: cwd, RAFT_KV_TEST_NODE: JSON.stringify(node) };
    for (const program of readdirSync(PROGRAMS).filter((name) => /\.[cm]js$/.test(name))) {
      await step(program, () => run(command, [...args, program], { cwd, env }));
    }
    await step("crash test", () => testCrashes(node, { cwd, env }));
  } finally {
    rmSync(cwd, { recursive: true });
  }
});
