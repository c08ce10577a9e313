/**
 * Builds and runs the Rust tests. They are compiled with clippy-driver, so one compilation both
 * lints and builds. They share the addon's profile and target, so dependencies compile only once.
 */
import { readdirSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { inTurn } from "./processes.mjs";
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

/** The tests of `npm run test:slow`: simulations, and those that wait for long timeouts. */
const SLOW = [
  "simulation: runs_are_deterministic",
  "simulation: invariants_hold_for_many_seeds",
  "state: tests::eviction::evicted_keys_behave_like_keys_in_memory",
  "state: tests::declared_indexes::declared_indexes_match_a_scan",
  "state: tests::listing::listings_match_a_sorted_map",
  "engine: apply_lag::",
  "engine: leases::",
  "engine: quiescence::",
  "engine: removal::",
  "engine: raft::suite_tests::",
  "transport: tls::an_abandoned_handshake",
  "transport: liveness::a_silent_client_is_dropped",
  "simulation: detects_",
  "simulation: clients::detects_",
];

/** @typedef {{ program: string, folder: string, name: string, title: string }} RustTest */

/** Compiles and lints all crates and their tests. */
export async function lintRust() {
  await testPrograms();
}

/**
 * Runs the selected tests, by default all. Each test gets its own process: engines in one process
 * share a thread, so one test's load could make another's leaders time out.
 * @param {{ crate?: string | undefined, suite?: "regular" | "slow", named?: string }} [selection]
 * @returns {Promise<import("./steps.mjs").Count>}
 */
export async function testRust({ crate, suite, named = "" } = {}) {
  if (crate !== undefined && !CRATES.includes(crate)) {
    throw new ScriptError(`unknown crate "${crate}": choose one of ${CRATES.join(", ")}`);
  }
  const all = (await Promise.all((await testPrograms()).map(testsIn))).flat();
  // In the order of the list, so that the longest start first.
  const slow = SLOW.flatMap((prefix) => {
    const found = all.filter(({ title }) => title.startsWith(prefix));
    if (found.length > 0) return found;
    throw new ScriptError(`no test starts with "${prefix}": update SLOW in scripts/rust-tests.mjs`);
  });
  const regular = all.filter((test) => !slow.includes(test));
  const wanted = suite === undefined ? [...slow, ...regular] : { slow, regular }[suite];
  /** @type {Required<import("./steps.mjs").Count>} */
  const count = { passed: 0, failed: [], durations: [] };
  const tests = wanted
    .filter(({ folder }) => crate === undefined || crate === basename(folder))
    .filter(({ name }) => name.includes(named));
  await Promise.all(tests.map((test) => inTurn(() => runTest(test, count))));
  return count;
}

/**
 * @param {RustTest} test
 * @param {Required<import("./steps.mjs").Count>} count
 */
async function runTest({ program, folder, name, title }, count) {
  const env = { ...process.env, RAFT_KV_TEST_SEED: String(SEED), PROPTEST_RNG_SEED: String(SEED) };
  const options = { cwd: folder, quiet: true, env };
  const start = performance.now();
  const { output, errors, code } = await attempt(program, ["--exact", name], options);
  count.durations.push([title, performance.now() - start]);
  if (/^test result: ok\. 1 passed/m.test(output) && code === 0) count.passed += 1;
  if (code === 0) return;
  console.log(`${title}\n${output}${errors}`);
  // Report the panic of the test's own thread. Other threads may panic on purpose.
  const panic = `${output}${errors}`.split(`thread '${name}'`)[1]?.split("\n", 4) ?? [];
  count.failed.push([title, ...panic].join("\n  "));
}

/**
 * @param {{ program: string, folder: string }} built
 * @returns {Promise<RustTest[]>}
 */
async function testsIn(built) {
  const list = await run(built.program, ["--list", "--format", "terse"], { quiet: true });
  return [...list.matchAll(/^(.+): test$/gm)].map(([, name = ""]) => ({
    ...built,
    name,
    title: `${basename(built.folder)}: ${name}`,
  }));
}

/**
 * Compiles the test binaries of the whole workspace. Building one crate alone would resolve
 * different dependency features and trigger a recompile.
 * @returns {Promise<{ program: string, folder: string }[]>}
 */
async function testPrograms() {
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
  const quiet = { env: ENVIRONMENT, quiet: true };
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
