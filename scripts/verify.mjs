/** `npm run verify`: runs the read-only checks. `npm run fix` applies the automatic fixes. */
import { lintRust } from "./rust-tests.mjs";
import { onceFor, staleBinding } from "./sources.mjs";
import { run, ScriptError, script, step, tool } from "./steps.mjs";
import { requireRust } from "./toolchain.mjs";

/** @type {readonly (readonly [string, () => Promise<unknown>])[]} */
const CHECKS = [
  // Must come first: under `npm test`, a concurrent build regenerates these files.
  ["generated files", checkGenerated],
  ["format and lint of TypeScript", () => tool("biome", ["check", "."])],
  ["types", () => tool("tsc", ["-p", ".", ...INCREMENTAL])],
  ["types of the dashboard's page", () => tool("tsc", ["-p", "ts/admin/dashboard/page"])],
  ["docstrings", () => onceFor("docstrings", checkDocstrings)],
  ["Rust toolchain", requireRust],
  ["format of Rust", () => run("cargo", ["fmt", "--all", "--check"])],
];

/** Checks that `npm test` runs as separate steps. */
const EXTRA_CHECKS = /** @type {typeof CHECKS} */ ([
  [
    "architecture",
    () => tool("vitest", ["run", "test/repo/architecture.test.ts"], { quiet: true }),
  ],
  ["lint of Rust", lintRust],
]);

const INCREMENTAL = ["--incremental", "--tsBuildInfoFile", "node_modules/.cache/types.json"];

function checkDocstrings() {
  return tool("typedoc", ["--emit", "none", "--skipErrorChecking"]);
}

async function checkGenerated() {
  const stale = staleBinding();
  if (stale !== null) throw new ScriptError(stale);
}

/** Runs every check, even after a failure, and throws if any failed. The defaults need no build. */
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

if (import.meta.main) {
  await script(() => verify([...CHECKS, ...EXTRA_CHECKS]));
}
