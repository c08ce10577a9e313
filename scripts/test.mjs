/**
 * `npm test`: runs all checks and tests, then lists the slowest ones and the failures. The last
 * line is `N passed, N failed`, summed over cargo, vitest and the package test. A step that cannot
 * run counts as one failure.
 *
 * `npm run test:quick` runs the lints, the type checks, the unit tests and a few simulation seeds.
 *
 * `npm test -- PATTERN...` runs a subset: `crates/NAME` selects a crate's tests, and any other
 * pattern selects the files under test/ whose path contains it.
 */
import { existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { availableParallelism, tmpdir } from "node:os";
import { join, relative } from "node:path";
import { buildNative } from "./build.mjs";
import { bundle, bundlePrograms } from "./bundle.mjs";
import { lintRust, testRust } from "./rust-tests.mjs";
import { attempt, ROOT, ScriptError, step } from "./steps.mjs";
import { testPackage } from "./test-package.mjs";
import { verify } from "./verify.mjs";

/** @typedef {import("./steps.mjs").Count} Count */
/** @typedef {{ status: string, fullName: string, failureMessages: string[] }} TestReport */
/** @typedef {{ name: string, startTime: number, endTime: number, assertionResults: TestReport[] }} FileReport */

/** Once compilation has finished, there is CPU for more workers: tests mostly wait on timers. */
const MORE_WORKERS = [`--maxWorkers=${availableParallelism() + 2}`];

/** The test files of the quick tier. */
const QUICK_PATTERNS = ["test/unit/", "test/repo/architecture", "test/simulation/seeds.test.ts"];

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
 * @param {readonly string[]} [patterns]
 * @param {readonly string[]} [options]
 * @returns {Promise<Count>}
 */
async function testTypeScript(patterns = [], options = []) {
  const folder = mkdtempSync(join(tmpdir(), "raft-kv-vitest-"));
  const report = join(folder, "report.json");
  try {
    const reporters = ["--reporter=default", "--reporter=json", `--outputFile.json=${report}`];
    const vitest = join(ROOT, "node_modules/.bin/vitest");
    const { code } = await attempt(vitest, ["run", ...reporters, ...options, ...patterns]);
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
 * Runs the Rust and TypeScript pipelines concurrently, so compilation overlaps with waiting tests.
 */
async function everything() {
  const engine = counted("native engine", buildNative);
  let isCompiled = false;
  const rust = async () => {
    await engine;
    await counted("lint of Rust", lintRust);
    isCompiled = true;
    await counted("tests of Rust", () => testRust());
  };
  const typeScript = async () => {
    await counted("checks", verify);
    // Without the addon, hundreds of test failures would bury the compiler error.
    if (!(await engine)) return;
    await counted("TypeScript", bundle);
    // The package test uses one core and waits on npm, so it runs alongside the others.
    await Promise.all([
      counted("tests of TypeScript", () => testTypeScript([], isCompiled ? MORE_WORKERS : [])),
      counted("packed tarball", testPackage),
    ]);
  };
  await Promise.all([rust(), typeScript()]);
}

async function quick() {
  if (!(await counted("native engine", buildNative))) return;
  await Promise.all([
    counted("checks", verify).then(() =>
      counted("unit tests of Rust", () => testRust({ onlyUnitTests: true })),
    ),
    some(QUICK_PATTERNS),
  ]);
}

function printSlowest() {
  const slowest = total.durations.toSorted(([, a], [, b]) => b - a).slice(0, SLOWEST_SHOWN);
  if (slowest.length < 2) return;
  console.log("\nThe slowest test files and Rust tests:");
  for (const [name, ms] of slowest)
    console.log(`${(ms / 1_000).toFixed(1).padStart(7)} s  ${name}`);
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

const patterns = process.argv.slice(2);
if (patterns.includes("--quick")) await quick();
else await (patterns.length > 0 ? some(patterns) : everything());
printSlowest();
process.exitCode = total.failed.length === 0 && total.passed > 0 ? 0 : 1;
for (const failure of total.failed) console.log(`FAILED ${failure}`);
console.log(`\n${total.passed} passed, ${total.failed.length} failed`);
