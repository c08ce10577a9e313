/**
 * `npm run test:long [-- --seed N] [--seeds N] [--rounds N] [--minutes N]`: the extended test
 * suite. It continues after a failure and lists all failures at the end. It runs:
 *
 * - `npm test`, `npm run test:slow` and the `*.long.test.ts` files with a new seed
 * - both simulations, with `--seeds` seeds
 * - power cuts, lost writes and kills, one per 20 seeds
 * - `--rounds` one-minute chaos runs, and a soak test of `--minutes`
 * - rolling upgrades from the previous release under each chaos load, one per 20 rounds
 * - tests with large downloads: other platforms, bundlers, Next.js and installing from a git URL
 * - a rehearsal of the release
 */
import { parseArgs } from "node:util";
import { build } from "./build.mjs";
import { ROOT, run, ScriptError, script, step } from "./steps.mjs";

const { values } = parseArgs({
  options: {
    seed: { type: "string", default: String(Math.floor(Math.random() * 1_000_000)) },
    seeds: { type: "string", default: "2000" },
    rounds: { type: "string", default: "60" },
    minutes: { type: "string", default: "10" },
  },
});

const { seed, seeds, rounds, minutes } = values;
const SIMULATION = ["run", "--release", "--locked", "-p", "raft-kv-simulation", "--", "--all"];
const cuts = String(Math.ceil(Number(seeds) / 20));
const upgrades = String(Math.ceil(Number(rounds) / 20));
const CUTS = {
  RAFT_KV_TEST_POWER_CUTS: cuts,
  RAFT_KV_TEST_LOSSES: cuts,
  RAFT_KV_TEST_KILLS: cuts,
};

/** @type {readonly (readonly [string, () => Promise<unknown>])[]} */
const RUNS = [
  ["the regular and the long tests with a new seed", () => runSuite()],
  ["the slow tests with a new seed", () => runSuite("--slow")],
  [
    "simulation of the engine",
    () => run("cargo", [...SIMULATION, "--first", seed, "--seeds", seeds]),
  ],
  ["simulation of TypeScript", () => node("simulate.mjs", "--seed", seed, "--seeds", seeds)],
  ["power cuts, lost writes and kills", () => cutPower()],
  ["chaos", () => node("chaos.mjs", "--seed", seed, "--rounds", rounds)],
  [
    "chaos with local reads",
    () => node("chaos.mjs", "--local-reads", "--seed", seed, "--rounds", rounds),
  ],
  [
    "chaos with transactions",
    () => node("chaos.mjs", "--transactions", "--seed", seed, "--rounds", rounds),
  ],
  ["chaos with a queue", () => node("chaos.mjs", "--queue", "--seed", seed, "--rounds", rounds)],
  [
    "chaos with restore points",
    () => node("chaos.mjs", "--restore-points", "--seed", seed, "--rounds", rounds),
  ],
  ["chaos with a shop", () => node("chaos.mjs", "--shop", "--seed", seed, "--rounds", rounds)],
  ["rolling upgrades", () => node("test-upgrade.mjs", "--seed", seed, "--rounds", upgrades)],
  ["short-lived instances", () => churnInstances()],
  ["other platforms", () => node("platforms.mjs")],
  ["the journal on Windows", () => node("test-windows.mjs")],
  ["bundlers", () => node("test-bundlers.mjs")],
  ["the caches of Next.js", () => node("test-nextjs.mjs")],
  ["an install from a git URL", () => node("test-git-url.mjs")],
  ["release rehearsal", () => node("release/rehearse.mjs")],
  ["soak", () => node("soak.mjs", "--seed", seed, "--minutes", minutes)],
];

/**
 * @param {string} name
 * @param {readonly string[]} args
 */
function node(name, ...args) {
  return run(process.execPath, [`${ROOT}scripts/${name}`, ...args]);
}

/** @param {readonly string[]} args */
function runSuite(...args) {
  const env = { ...process.env, RAFT_KV_TEST_LONG: "1", RAFT_KV_TEST_SEED: seed };
  return run(process.execPath, [`${ROOT}scripts/test.mjs`, ...args], { env });
}

function churnInstances() {
  const env = { ...process.env, RAFT_KV_TEST_INSTANCES: "20" };
  const file = "test/integration/process/readme-churn.slow.test.ts";
  return run(`${ROOT}node_modules/.bin/vitest`, ["run", file], { env });
}

function cutPower() {
  const env = { ...process.env, ...CUTS, RAFT_KV_TEST_SEED: seed };
  const files = [
    ...["test/chaos/power-cut.slow.test.ts", "test/chaos/lost-writes.slow.test.ts"],
    "test/integration/process/kill.slow.test.ts",
  ];
  return run(`${ROOT}node_modules/.bin/vitest`, ["run", ...files], { env });
}

await script(async () => {
  console.log(`repeat with: npm run test:long -- --seed ${seed}`);
  await build();
  /** @type {string[]} */
  const failed = [];
  for (const [name, work] of RUNS) {
    await step(name, work).catch((error) => {
      if (!(error instanceof ScriptError)) throw error;
      console.log(error.message);
      failed.push(name);
    });
  }
  if (failed.length > 0) throw new ScriptError(`failed: ${failed.join(", ")}`);
});
