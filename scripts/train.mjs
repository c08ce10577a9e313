/**
 * `npm run build:trained [-- ARGUMENTS...]`: builds the addon with profile-guided optimisation
 * (PGO), as released for Linux x64. An instrumented build runs the benchmark, and its profile
 * guides the final build. Arguments go to the napi CLI; the target must be able to run on this
 * machine.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { bench } from "./bench.mjs";
import { compile, PACKED_PROFILE, withStamp } from "./build.mjs";
import { bundle } from "./bundle.mjs";
import { run, script, step } from "./steps.mjs";
import { requireProfdata } from "./toolchain.mjs";

/**
 * Code that these do not exercise is optimised for size, so they must cover every engine hot path.
 * A process writes its profile when it exits, so one that is killed contributes nothing.
 */
const WORKLOADS = [
  ...["training", "resharding", "transactions"],
  // Headline scenarios, on three members and, where they have them, on clients.
  ...["read100", "read95", "read95x32", "read50x32", "write", "writex32", "shards16"],
  ...["request", "requestx32", "command", "indexed", "checkoutx32", "callbackx32"],
  ...["sessions", "cache-miss", "jobs", "index-page", "document-change"],
];
const EXTENT = ["--quick", "--no-peers"];

/**
 * Removes cross-compilation and the target's glibc suffix from napi arguments. Zig cannot link the
 * profiling runtime, and the profile does not depend on the linker.
 * @param {readonly string[]} args
 */
function withSystemLinker(args) {
  return args
    .filter((arg) => arg !== "--cross-compile" && arg !== "-x")
    .map((arg) => arg.replace(/-gnu\.[\d.]+$/, "-gnu"));
}

await script(async () => {
  const extra = [...PACKED_PROFILE, ...process.argv.slice(2)];
  const profdata = await requireProfdata();
  // Cargo tracks a profile by its path, not its content, so each build needs a new path.
  const folder = mkdtempSync(join(tmpdir(), "raft-kv-training-"));
  const [counts, profile] = [join(folder, "counts"), join(folder, "engine.profdata")];
  try {
    await withStamp(extra, async () => {
      await step("instrumented engine", () =>
        compile(withSystemLinker(extra), `-Cprofile-generate=${counts}`),
      );
      await step("TypeScript", bundle);
      await bench([...EXTENT, "--only", WORKLOADS.join(), "--output", join(folder, "report")]);
      await run(profdata, ["merge", "--output", profile, counts]);
      await step("optimised engine", () => compile(extra, `-Cprofile-use=${profile}`));
    });
  } finally {
    rmSync(folder, { recursive: true });
  }
});
