/**
 * `npm run bench [-- --quick | --only NAMES | --list | ...]`: builds the package and runs the
 * benchmark. `--keep-addon` uses the addon in native/ as it is. See bench/METHOD.md.
 */
import { basename, join } from "node:path";
import { build, PACKED_PROFILE } from "./build.mjs";
import { bundle, bundleProgram } from "./bundle.mjs";
import { ROOT, run, script, step } from "./steps.mjs";

const PROGRAMS = [
  "main",
  "member",
  "guard",
  "headline/variant",
  "headline/application",
  "headline/keyspaces",
];
/** Ignore the paths in tsconfig.json, so that "raft-kv" resolves to the built package. */
const OPTIONS = { tsconfigRaw: "{}" };

/** Bundles the benchmark's programs, and returns the path of the main one. */
export async function bundleBench() {
  for (const name of PROGRAMS) {
    await bundleProgram(`bench/${name}.ts`, `bench/dist/${basename(name)}.mjs`, OPTIONS);
  }
  return join(ROOT, "bench/dist/main.mjs");
}

/**
 * Benchmarks the existing build.
 * @param {readonly string[]} args
 */
export async function bench(args) {
  const program = await bundleBench();
  await step("bench", () => run(process.execPath, [program, ...args]));
}

if (import.meta.main) {
  await script(async () => {
    const args = process.argv.slice(2);
    if (args.includes("--keep-addon")) await step("TypeScript", bundle);
    else await build(PACKED_PROFILE);
    await bench(args.filter((arg) => arg !== "--keep-addon"));
  });
}
