/**
 * `npm run bench [-- --quick | --only NAMES | --list | ...]`: builds the engine and measures it; bench/ has
 * what and how.
 */
import { join } from "node:path";
import { AS_PACKED, build } from "./build.mjs";
import { bundleProgram } from "./bundle.mjs";
import { ROOT, run, script, step } from "./steps.mjs";

const PROGRAMS = ["main", "member", "guard"];
/** Without the paths of tsconfig.json "raft-kv" is the package itself, as its users have it. */
const OPTIONS = { tsconfigRaw: "{}" };

/**
 * Measures what is built.
 * @param {readonly string[]} args
 */
export async function bench(args) {
  for (const name of PROGRAMS) {
    await bundleProgram(`bench/${name}.ts`, `bench/dist/${name}.mjs`, OPTIONS);
  }
  const program = join(ROOT, "bench/dist/main.mjs");
  await step("bench", () => run(process.execPath, [program, ...args]));
}

if (process.argv[1] === import.meta.filename) {
  await script(async () => {
    await build(AS_PACKED);
    await bench(process.argv.slice(2));
  });
}
