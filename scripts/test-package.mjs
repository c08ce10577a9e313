/**
 * Tests the package as users get it: installs the tarballs into an empty project without Rust on
 * PATH, and runs smoke tests there.
 */
import { cpSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { pack } from "./pack.mjs";
import { attempt, ROOT, run, script } from "./steps.mjs";
import { pathWithoutRust } from "./toolchain.mjs";

const PROGRAMS = join(ROOT, "test/repo/package");

/**
 * Runs all checks and returns their counts.
 * @returns {Promise<import("./steps.mjs").Count>}
 */
export async function testPackage() {
  const project = mkdtempSync(join(tmpdir(), "raft-kv-package-"));
  const env = { ...process.env, PATH: pathWithoutRust() };
  const bin = (/** @type {string} */ name) => join(ROOT, "node_modules/.bin", name);
  /** @type {import("./steps.mjs").Count} */
  const count = { passed: 0, failed: [] };
  /**
   * @param {string} name
   * @param {string} command
   * @param {readonly string[]} args
   * @param {string} [refusal] if set, the command must fail with this text
   */
  const check = async (name, command, args, refusal) => {
    const options = { cwd: project, env, quiet: true };
    const { output, errors, code } = await attempt(command, args, options);
    const isRight = refusal === undefined ? code === 0 : code !== 0 && errors.includes(refusal);
    console.log(`${isRight ? "ok    " : "FAILED"} ${name}`);
    if (isRight) count.passed += 1;
    else {
      console.log(output + errors);
      count.failed.push(`packed tarball: ${name}`);
    }
  };
  try {
    const tarballs = await pack(join(project, "tarballs"));
    const manifest = { name: "a-user-of-raft-kv", private: true, version: "1.0.0" };
    writeFileSync(join(project, "package.json"), JSON.stringify(manifest));
    cpSync(PROGRAMS, project, { recursive: true });
    const install = ["install", "--prefer-offline", "--no-audit", "--no-fund", ...tarballs];
    await run("npm", install, { cwd: project, env, quiet: true });
    for (const program of readdirSync(PROGRAMS).filter((name) => /\.[cm]js$/.test(name))) {
      await check(`${program} runs`, process.execPath, [program]);
    }
    const typeRoots = ["--typeRoots", join(ROOT, "node_modules/@types")];
    await check("programs type-check", bin("tsc"), ["-p", ".", ...typeRoots]);
    const [facade] = tarballs;
    await check("publint", bin("publint"), ["run", "--strict", String(facade)]);
    await check("are the types wrong", bin("attw"), [String(facade), "--profile", "node16"]);
    const flags = ["--allow-git=root", "--no-audit", "--no-fund"];
    const sources = ["install", ...flags, await commitSources(project)];
    await check("a git URL asks for Rust", "npm", sources, "Install Rust");
    return count;
  } finally {
    rmSync(project, { recursive: true });
  }
}

/**
 * Creates a minimal repository with the install scripts and returns its git URL. Development
 * dependencies are omitted, because npm would install them first.
 * @param {string} project
 */
async function commitSources(project) {
  const folder = join(project, "sources");
  for (const path of ["scripts", "Cargo.toml"]) {
    cpSync(join(ROOT, path), join(folder, path), { recursive: true });
  }
  const manifest = JSON.parse(readFileSync(join(ROOT, "package.json"), "utf8"));
  delete manifest.devDependencies;
  writeFileSync(join(folder, "package.json"), JSON.stringify(manifest));
  const author = ["-c", "user.name=raft-kv", "-c", "user.email=raft-kv@localhost"];
  const commit = [...author, "commit", "--no-gpg-sign", "--message", "Sources"];
  for (const args of [["init"], ["add", "."], commit]) {
    await run("git", args, { cwd: folder, quiet: true });
  }
  return `git+${pathToFileURL(folder).href}`;
}

if (import.meta.main) {
  await script(async () => {
    const { passed, failed } = await testPackage();
    console.log(`${passed} passed, ${failed.length} failed`);
    if (failed.length > 0) process.exitCode = 1;
  });
}
