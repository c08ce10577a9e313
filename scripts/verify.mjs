/**
 * `npm run verify`: every check that reads only. `npm run fix` changes what can be changed.
 */
import { lintRust } from "./rust-tests.mjs";
import { onceFor, staleBinding } from "./sources.mjs";
import { run, ScriptError, script, step, tool } from "./steps.mjs";
import { requireRust } from "./toolchain.mjs";

/** @type {readonly (readonly [string, () => Promise<unknown>])[]} */
const CHECKS = [
  // First: the build that `npm test` runs beside the checks writes them anew.
  ["generated files", checkGenerated],
  ["format and lint of TypeScript", () => tool("biome", ["check", "."])],
  ["types", () => tool("tsc", ["-p", ".", ...REMEMBER_TYPES])],
  ["types of the dashboard's page", () => tool("tsc", ["-p", "ts/dashboard/page"])],
  ["docstrings", () => onceFor("docstrings", checkDocstrings)],
  ["Rust toolchain", requireRust],
  ["format of Rust", () => run("cargo", ["fmt", "--all", "--check"])],
];

/** What `npm test` does in steps of its own. */
const FURTHER_CHECKS = /** @type {typeof CHECKS} */ ([
  ["architecture", () => tool("vitest", ["run", "test/architecture.test.ts"], { quiet: true })],
  ["lint of Rust", lintRust],
]);

/** A second run looks at what has changed. */
const REMEMBER_TYPES = ["--incremental", "--tsBuildInfoFile", "node_modules/.cache/types.json"];

function checkDocstrings() {
  return tool("typedoc", ["--emit", "none", "--skipErrorChecking"]);
}

async function checkGenerated() {
  const stale = staleBinding();
  if (stale !== null) throw new ScriptError(stale);
}

/** Runs all checks that need nothing compiled, also after one failed; throws if any did. */
export async function verify(checks = CHECKS) {
  /** @type {string[]} */
  const failed = [];
  for (const [name, check] of checks) {
    try {
      await step(name, check);
    } catch (error) {
      if (!(error instanceof ScriptError)) throw error;
      console.log(error.message);
      failed.push(name);
    }
  }
  if (failed.length > 0) throw new ScriptError(`verify failed: ${failed.join(", ")}`);
}

if (process.argv[1] === import.meta.filename) {
  await script(() => verify([...CHECKS, ...FURTHER_CHECKS]));
}
