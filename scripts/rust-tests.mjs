/**
 * Builds and runs the Rust tests. They are compiled with clippy-driver, so one compilation both
 * lints and builds. They share the addon's profile and target, so dependencies compile only once.
 */
import { readdirSync } from "node:fs";
import { availableParallelism } from "node:os";
import { basename, dirname, join } from "node:path";
import { SEED } from "./seed.mjs";
import { attempt, ROOT, run, ScriptError } from "./steps.mjs";

const CRATES = readdirSync(join(ROOT, "crates"));

/** Tests enable assertions in openraft and the workspace crates. */
const PROFILE = { "debug-assertions": true, "overflow-checks": true };
/** Optimising these pays off, because the simulations run as long as all other tests together. */
const OPTIMISED = ["openraft", "raft-kv-engine", "raft-kv-simulation"];

const ENVIRONMENT = {
  ...process.env,
  RUSTC_WORKSPACE_WRAPPER: "clippy-driver",
  CLIPPY_ARGS: "-Dwarnings",
};

const SEEDED = { ...process.env, RAFT_KV_TEST_SEED: String(SEED), PROPTEST_RNG_SEED: String(SEED) };

/** Most tests wait on timers, so more can run concurrently than there are cores. */
const CONCURRENCY = availableParallelism() + 2;

/** Compiles and lints all crates and their tests, at low priority. */
export async function lintRust() {
  await testPrograms({ background: true });
}

/**
 * Runs the tests of one crate or of all. Each test gets its own process: engines in one process
 * share a thread, so one test's load could make another's leaders time out.
 * @param {{ crate?: string | undefined, onlyUnitTests?: boolean }} [selection]
 * @returns {Promise<import("./steps.mjs").Count>}
 */
export async function testRust({ crate, onlyUnitTests = false } = {}) {
  if (crate !== undefined && !CRATES.includes(crate)) {
    throw new ScriptError(`unknown crate "${crate}": choose one of ${CRATES.join(", ")}`);
  }
  const programs = await testPrograms();
  const wanted = programs
    .filter(({ folder }) => crate === undefined || crate === basename(folder))
    .filter(({ isUnit }) => isUnit || !onlyUnitTests);
  const tests = (await Promise.all(wanted.map(testsIn))).flat().values();
  /** @type {import("./steps.mjs").Count} */
  const count = { passed: 0, failed: [], durations: [] };
  const work = async () => {
    for (const { program, folder, name } of tests) {
      const options = { cwd: folder, quiet: true, env: SEEDED };
      const start = performance.now();
      const { output, errors, code } = await attempt(program, ["--exact", name], options);
      count.durations?.push([`${basename(folder)}: ${name}`, performance.now() - start]);
      if (/^test result: ok\. 1 passed/m.test(output) && code === 0) count.passed += 1;
      if (code === 0) continue;
      console.log(`${basename(folder)}: ${name}\n${output}${errors}`);
      // Report the panic of the test's own thread. Other threads may panic on purpose.
      const panic = `${output}${errors}`.split(`thread '${name}'`)[1]?.split("\n", 4) ?? [];
      count.failed.push([`${basename(folder)}: ${name}`, ...panic].join("\n  "));
    }
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, work));
  return count;
}

/** @param {{ program: string, folder: string }} built */
async function testsIn(built) {
  const list = await run(built.program, ["--list", "--format", "terse"], { quiet: true });
  return [...list.matchAll(/^(.+): test$/gm)].map(([, name = ""]) => ({ ...built, name }));
}

/**
 * Compiles the test binaries of the whole workspace. Building one crate alone would resolve
 * different dependency features and trigger a recompile.
 * @param {{ background?: boolean }} [options]
 * @returns {Promise<{ program: string, folder: string, isUnit: boolean }[]>}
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
    .map(({ executable, manifest_path, target }) => ({
      program: executable,
      isUnit: !target.kind.includes("test"),
      folder: dirname(manifest_path),
    }));
}
