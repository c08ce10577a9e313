/**
 * `npm run build:trained [-- ARGUMENTS...]`: compiles the addon as it is released for Linux on x64. A first one counts
 * which of its ways the benchmark takes, and the compiler lays the second one out by these counts. Arguments go to the
 * napi command; what that compiles has to run here.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { bench } from "./bench.mjs";
import { AS_PACKED, compile, stamped } from "./build.mjs";
import { bundle } from "./bundle.mjs";
import { run, script, step } from "./steps.mjs";
import { requireProfdata } from "./toolchain.mjs";

/** What none of them does is compiled for size, so all ways belong here on which the engine can set the pace. */
const WORKLOADS = [
  ...["sets", "documents", "structured", "large-values", "expiry", "alarms", "watching", "shards"],
  ...["filling", "many-keys", "resting", "replicas", "split", "growing"],
  ...["sessions", "waiting", "cluster", "idle"],
];
const EXTENT = ["--quick", "--no-peers", "--clients", "1,64,1024", "--bytes", "5,1024"];

await script(async () => {
  const further = [...AS_PACKED, ...process.argv.slice(2)];
  const profdata = await requireProfdata();
  // Cargo goes by the name of a profile, not by its content: each has a new one.
  const folder = mkdtempSync(join(tmpdir(), "raft-kv-training-"));
  const [counts, profile] = [join(folder, "counts"), join(folder, "engine.profdata")];
  try {
    await stamped(further, async () => {
      await step("counting engine", () => compile(further, `-Cprofile-generate=${counts}`));
      await step("TypeScript", bundle);
      await bench([...EXTENT, "--only", WORKLOADS.join(), "--output", join(folder, "report")]);
      await run(profdata, ["merge", "--output", profile, counts]);
      await step("trained engine", () => compile(further, `-Cprofile-use=${profile}`));
    });
  } finally {
    rmSync(folder, { recursive: true });
  }
});
