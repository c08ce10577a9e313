/**
 * `npm test` runs the checks and the regular tests. `npm run test:slow` runs the package test, the
 * slow Rust tests and `*.slow.test.ts`. Both end with the slowest tests, the failures, and the line
 * `N passed, N failed`. A step that cannot run counts as one failure.
 *
 * `npm test -- PATTERN...` runs a subset, slow or not: `crates/NAME` selects a crate's tests, and
 * any other pattern selects the files under test/ whose path contains it.
 */
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, relative } from "node:path";
import { buildNative } from "./build.mjs";
import { bundle, bundlePrograms } from "./bundle.mjs";
import { inTurn } from "./processes.mjs";
import { lintRust, testRust } from "./rust-tests.mjs";
import { attempt, ROOT, ScriptError, step } from "./steps.mjs";
import { testPackage } from "./test-package.mjs";
import { verify } from "./verify.mjs";

/** @typedef {import("./steps.mjs").Count} Count */
/** @typedef {{ status: string, fullName: string, failureMessages: string[] }} TestReport */
/** @typedef {{ name: string, startTime: number, endTime: number, assertionResults: TestReport[] }} FileReport */

/** @typedef {"regular" | "slow"} Suite */

const SLOWEST_SHOWN = 20;

/** @type {Required<Count>} */
const total = { passed: 0, failed: [], durations: [] };

/**
 * Runs a step and adds its counts to the total. Resolves to false if the step threw.
 * @param {string} name
 * @param {() => Promise<Count | void>} work
 */
async function counted(name, work) {
  try {
    const count = await step(name, work);
    total.passed += count?.passed ?? 0;
    total.failed.push(...(count?.failed ?? []));
    total.durations.push(...(count?.durations ?? []));
    return true;
  } catch (error) {
    console.error(error instanceof ScriptError ? error.message : error);
    const [why] = String(error instanceof Error ? error.message : error).split("\n");
    total.failed.push(`${name}: ${why}`);
    return false;
  }
}

/**
 * @param {readonly string[]} patterns
 * @param {Suite} [suite] both by default
 * @returns {Promise<Count>}
 */
async function testTypeScript(patterns, suite) {
  const folder = mkdtempSync(join(tmpdir(), "raft-kv-vitest-"));
  const report = join(folder, "report.json");
  try {
    const reporters = ["--reporter=default", "--reporter=json", `--outputFile.json=${report}`];
    const vitest = join(ROOT, "node_modules/.bin/vitest");
    // Most files get a new process, which would spend a third of its start on compiling.
    const cache = join(folder, "compile-cache");
    const env = { ...process.env, RAFT_KV_TEST_SUITE: suite, NODE_COMPILE_CACHE: cache };
    const { code } = await attempt(vitest, ["run", ...reporters, ...patterns], { env });
    const { numPassedTests: passed = 0, testResults = [] } = existsSync(report)
      ? JSON.parse(readFileSync(report, "utf8"))
      : {};
    const failed = testResults.flatMap(failuresOf);
    if (code !== 0 && failed.length === 0) failed.push("vitest, outside of any test");
    return { passed, failed, durations: testResults.map(durationOf) };
  } finally {
    rmSync(folder, { recursive: true });
  }
}

/**
 * @param {FileReport} file
 * @returns {[string, number]}
 */
function durationOf({ name, startTime, endTime }) {
  return [relative(ROOT, name), endTime - startTime];
}

/**
 * Lists a file's failed tests, each with the first lines of its error.
 * @param {FileReport} file
 */
function failuresOf({ name, assertionResults }) {
  const failed = assertionResults.filter(({ status }) => status === "failed");
  return failed.map(({ fullName, failureMessages: [message = ""] }) =>
    [`${relative(ROOT, name)}: ${fullName}`, ...message.split("\n", 4)].join("\n  "),
  );
}

/**
 * The steps that precede vitest share its budget of processes, and end before it takes all of them.
 * @param {Suite} suite
 */
async function runSuite(suite) {
  const engine = counted("native engine", buildNative);
  const rust = async () => {
    await engine;
    if (!(await counted("lint of Rust", lintRust))) return;
    await counted("tests of Rust", () => testRust({ suite }));
  };
  const typeScript = async () => {
    if (suite === "regular") await counted("checks", verify);
    // Without the addon, hundreds of test failures would bury the compiler error.
    if (!(await engine) || !(await counted("TypeScript", bundle))) return false;
    if (suite === "slow") await counted("packed tarball", testPackage);
    return true;
  };
  const [isBuilt] = await Promise.all([inTurn(typeScript), rust()]);
  if (isBuilt) await counted("tests of TypeScript", () => testTypeScript([], suite));
}

/** Prints the longest durations, and saves all of them. */
function reportDurations() {
  const lines = total.durations
    .toSorted(([, a], [, b]) => b - a)
    .map(([name, ms]) => `${(ms / 1_000).toFixed(1).padStart(7)} s  ${name}\n`);
  if (lines.length < 2) return;
  console.log(
    `\nThe slowest test files and Rust tests:\n${lines.slice(0, SLOWEST_SHOWN).join("")}`,
  );
  if (patterns.length > 0) return;
  const file = `target/durations-${suite}.txt`;
  mkdirSync(join(ROOT, "target"), { recursive: true });
  writeFileSync(join(ROOT, file), lines.join(""));
  console.log(`All durations are in ${file}. The run took ${Math.round(process.uptime())} s.`);
}

/** @param {readonly string[]} patterns */
async function some(patterns) {
  const crates = patterns.filter((pattern) => pattern.startsWith("crates/"));
  for (const path of crates) await counted(path, () => testRust({ crate: path.split("/")[1] }));
  const files = patterns.filter((pattern) => !crates.includes(pattern));
  if (files.length === 0) return;
  if (!(await counted("native engine", buildNative))) return;
  await counted("programs", bundlePrograms);
  await counted(`tests of ${files.join(", ")}`, () => testTypeScript(files));
}

const suite = process.argv.includes("--slow") ? "slow" : "regular";
const patterns = process.argv.slice(2).filter((argument) => argument !== "--slow");
await (patterns.length > 0 ? some(patterns) : runSuite(suite));
reportDurations();
process.exitCode = total.failed.length === 0 && total.passed > 0 ? 0 : 1;
for (const failure of total.failed) console.log(`FAILED ${failure}`);
console.log(`\n${total.passed} passed, ${total.failed.length} failed`);
