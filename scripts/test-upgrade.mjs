/**
 * Upgrades live clusters from the previous release under every chaos load. Part of
 * `npm run test:long`.
 *
 * `node scripts/test-upgrade.mjs [--seed N] [--seconds N] [--rounds N] [--against FOLDER]`
 *
 * It builds that release from git, unless `--against` names a built checkout of it.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { ROOT, run, ScriptError, script, step } from "./steps.mjs";

/** The oldest release that a rolling upgrade may start from. */
const PREVIOUS = { version: "0.5.0", commit: "746ba3e3856db96404ebf6c192ea260f8fc6b743" };
const LOADS = [
  [],
  ["--local-reads"],
  ["--client-reads"],
  ["--transactions"],
  ["--queue"],
  ["--indexes"],
  ["--shop"],
];

const { values } = parseArgs({
  options: {
    seed: { type: "string", default: String(Math.floor(Math.random() * 1_000_000)) },
    seconds: { type: "string", default: "60" },
    rounds: { type: "string", default: "1" },
    against: { type: "string" },
  },
});

/** @param {string} folder */
async function buildPrevious(folder) {
  const archive = join(folder, "sources.tar");
  await run("git", ["archive", "--output", archive, PREVIOUS.commit]);
  await run("tar", ["-xf", archive], { cwd: folder });
  const flags = ["--ignore-scripts", "--prefer-offline", "--no-audit", "--no-fund"];
  await run("npm", ["ci", ...flags], { cwd: folder, quiet: true });
  await run("npm", ["run", "build"], { cwd: folder });
}

/** @param {string} folder */
async function upgradeFrom(folder) {
  const { seed, seconds, rounds } = values;
  const common = ["--against", folder, "--seed", seed, "--seconds", seconds, "--rounds", rounds];
  /** @type {string[]} */
  const failed = [];
  for (const load of LOADS) {
    await run(process.execPath, [`${ROOT}scripts/chaos.mjs`, ...load, ...common]).catch(() =>
      failed.push(load[0] ?? "the plain load"),
    );
  }
  if (failed.length > 0) throw new ScriptError(`upgrades failed with ${failed.join(", ")}`);
}

await script(async () => {
  if (values.against !== undefined) return upgradeFrom(values.against);
  const folder = mkdtempSync(join(tmpdir(), `raft-kv-${PREVIOUS.version}-`));
  try {
    await step(`build ${PREVIOUS.version}`, () => buildPrevious(folder));
    await upgradeFrom(folder);
  } finally {
    rmSync(folder, { recursive: true });
  }
});
