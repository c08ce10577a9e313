/**
 * `npm run test:seeds [-- typescript | rust]`: stores a seed that finds each bug that the tests
 * inject into the simulations. A stored seed is kept if it still finds its bug.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { buildNative } from "./build.mjs";
import { testRust } from "./rust-tests.mjs";
import { ROOT, ScriptError, script, step, tool } from "./steps.mjs";

const SIMULATIONS = [
  { name: "typescript", file: "test/simulation/bug-seeds.txt", search: searchTypeScript },
  { name: "rust", file: "crates/simulation/tests/trap-seeds.txt", search: searchRust },
];

const MUTATION_TESTS = ["known-bugs", "put-guards", "unique-guards", "eviction-fence"];

async function searchTypeScript() {
  await buildNative();
  await tool("vitest", ["run", ...MUTATION_TESTS.map((name) => `test/simulation/${name}`)]);
}

async function searchRust() {
  const { failed } = await testRust({ crate: "simulation", named: "detects_" });
  if (failed.length > 0) throw new ScriptError(failed.join("\n"));
}

/**
 * Runs a search, whose tests append lines of `SEED NAME`, and keeps the last line for each name.
 * A complete search also drops the names that no test has any more.
 * @param {string} path
 * @param {() => Promise<void>} search
 */
async function refresh(path, search) {
  const before = readFileSync(path, "utf8").length;
  let from = 0;
  try {
    await search();
    from = before;
  } finally {
    const lines = readFileSync(path, "utf8")
      .slice(from)
      .matchAll(/^(\d+) (.+)$/gm);
    const seeds = new Map(lines.map(([, seed, name]) => [name, seed]));
    const names = [...seeds.keys()].sort();
    writeFileSync(path, names.map((name) => `${seeds.get(name)} ${name}\n`).join(""));
  }
}

await script(async () => {
  const [only] = process.argv.slice(2);
  const wanted = SIMULATIONS.filter(({ name }) => only === undefined || name === only);
  if (wanted.length === 0)
    throw new ScriptError("usage: npm run test:seeds [-- typescript | rust]");
  process.env.RAFT_KV_STORE_SEEDS = "1";
  for (const { file, search } of wanted) await step(file, () => refresh(join(ROOT, file), search));
});
