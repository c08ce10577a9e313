/**
 * The tests of the Rust half. clippy's compiler makes them, so that one compilation lints all code and
 * builds all tests; they share the addon's profile and target, so that dependencies are compiled once.
 */
import { readdirSync } from "node:fs";
import { availableParallelism } from "node:os";
import { basename, dirname, join } from "node:path";
import { attempt, ROOT, run, ScriptError } from "./steps.mjs";

const CRATES = readdirSync(join(ROOT, "crates"));

/** openraft and our crates are compiled for tests with their assertions, */
const PROFILE = { "debug-assertions": true, "overflow-checks": true };
/** and so quickly that it pays: simulations run for as long as all other tests. */
const OPTIMISED = ["openraft", "raft-kv-engine", "raft-kv-simulation"];

const ENVIRONMENT = {
  ...process.env,
  RUSTC_WORKSPACE_WRAPPER: "clippy-driver",
  CLIPPY_ARGS: "-Dwarnings",
};

/** Most tests wait for time to pass: two more run at once than there are cores. */
const AT_ONCE = availableParallelism() + 2;

/** Compiles and lints all crates and their tests, beside other work. */
export async function lintRust() {
  await testPrograms({ background: true });
}

/**
 * Runs the tests of all crates, or of the one that is named. Each has a process of its own: all engines of a
 * process share one thread, where one test's work would depose the leaders of another.
 * @param {string} [crate]
 * @returns {Promise<import("./test.mjs").Count>}
 */
export async function testRust(crate) {
  if (crate !== undefined && !CRATES.includes(crate)) {
    throw new ScriptError(`crates/ has ${CRATES.join(", ")}, and no "${crate}"`);
  }
  const programs = await testPrograms();
  const wanted = programs.filter(({ folder }) => crate === undefined || crate === basename(folder));
  const tests = (await Promise.all(wanted.map(testsIn))).flat().values();
  /** @type {import("./test.mjs").Count} */
  const count = { passed: 0, failed: [] };
  const work = async () => {
    for (const { program, folder, name } of tests) {
      const options = { cwd: folder, quiet: true };
      const { output, errors, code } = await attempt(program, ["--exact", name], options);
      if (/^test result: ok\. 1 passed/m.test(output) && code === 0) count.passed += 1;
      if (code === 0) continue;
      console.log(`${basename(folder)}: ${name}\n${output}${errors}`);
      // The test's own thread has its name: others may panic because it tells them to.
      const panic = `${output}${errors}`.split(`thread '${name}'`)[1]?.split("\n", 4) ?? [];
      count.failed.push([`${basename(folder)}: ${name}`, ...panic].join("\n  "));
    }
  };
  await Promise.all(Array.from({ length: AT_ONCE }, work));
  return count;
}

/** @param {{ program: string, folder: string }} built */
async function testsIn(built) {
  const list = await run(built.program, ["--list", "--format", "terse"], { quiet: true });
  return [...list.matchAll(/^(.+): test$/gm)].map(([, name = ""]) => ({ ...built, name }));
}

/**
 * Compiles the test programs of all crates. All together: by itself a crate would have other features of
 * what it depends on, and that would be compiled again.
 * @param {{ background?: boolean }} [options]
 * @returns {Promise<{ program: string, folder: string }[]>}
 */
async function testPrograms(options) {
  const target = (await run("rustc", ["--print", "host-tuple"], { quiet: true })).trim();
  const profile = ["openraft", ...CRATES.map((name) => `raft-kv-${name}`)].flatMap((name) => {
    const settings = { ...PROFILE, "opt-level": OPTIMISED.includes(name) ? 1 : 0 };
    return Object.entries(settings).flatMap(([key, value]) => [
      "--config",
      `profile.release.package.${name}.${key}=${value}`,
    ]);
  });
  const args = ["test", "--workspace", "--no-run", "--release", "--locked", "--target", target];
  const format = "--message-format=json-render-diagnostics";
  const quiet = { env: ENVIRONMENT, quiet: true, ...options };
  const { output, errors, code } = await attempt("cargo", [...args, format, ...profile], quiet);
  if (code !== 0) throw new ScriptError(errors);
  return output
    .split("\n")
    .filter((line) => line.startsWith("{"))
    .map((line) => JSON.parse(line))
    .filter(({ executable, profile }) => executable && profile?.test)
    .map(({ executable, manifest_path }) => ({
      program: executable,
      folder: dirname(manifest_path),
    }));
}
