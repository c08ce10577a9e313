/**
 * `npm run build`: compiles the addon into native/ and bundles TypeScript into dist/, skipping
 * outputs that are up to date. `--typescript` only bundles and `--native` only compiles. Arguments
 * after `--native` go to the napi CLI, for example `--target TRIPLE` to cross-compile.
 */
import { existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { bundle } from "./bundle.mjs";
import { bindingHeader, engineFingerprint, filesUnder } from "./sources.mjs";
import { ROOT, ScriptError, script, step, tool } from "./steps.mjs";
import { requireRust } from "./toolchain.mjs";

const NATIVE = join(ROOT, "native");
const STAMP = join(NATIVE, "built.stamp");

/** Selects the Cargo profile of published builds, which takes twice as long to compile. */
export const PACKED_PROFILE = ["--profile", "packed"];

/**
 * Compiles the addon unless it is up to date.
 * @param {readonly string[]} [extra] arguments of the napi command
 */
export async function buildNative(extra = []) {
  const stamp = stampOf(extra);
  const built = ["binding.cjs", "binding.d.cts"].every((name) => existsSync(join(NATIVE, name)));
  const binary = existsSync(NATIVE) && filesUnder(NATIVE).some((name) => name.endsWith(".node"));
  // An addon built with the packed profile also satisfies a default build.
  const accepted = extra.length === 0 ? [stamp, stamp + PACKED_PROFILE.join(" ")] : [stamp];
  if (built && binary && existsSync(STAMP) && accepted.includes(readFileSync(STAMP, "utf8"))) {
    console.log("native/ is up to date");
    return;
  }
  await withStamp(extra, () => compile(extra));
}

/**
 * Runs `make`, and marks the addon as up to date only if it succeeds.
 * @param {readonly string[]} extra arguments of the napi command
 * @param {() => Promise<void>} make
 */
export async function withStamp(extra, make) {
  const stamp = stampOf(extra);
  rmSync(STAMP, { force: true });
  await make();
  writeFileSync(STAMP, stamp);
}

/** @param {readonly string[]} extra */
function stampOf(extra) {
  return engineFingerprint() + extra.join(" ");
}

/**
 * Compiles the addon.
 * @param {readonly string[]} extra arguments of the napi command
 * @param {string} [flag] an extra rustc flag
 */
export async function compile(extra, flag) {
  console.log(`compiling with ${await requireRust()}; the first time takes a few minutes`);
  const places = ["--manifest-path", "crates/addon/Cargo.toml", "--output-dir", "native"];
  const names = ["--js", "binding.cjs", "--dts", "binding.d.cts", "--no-const-enum"];
  const header = ["--dts-header", bindingHeader()];
  const profile = extra.includes("--profile") ? [] : ["--release"];
  const env = { ...process.env };
  if (flag !== undefined) env.RUSTFLAGS = `${env.RUSTFLAGS ?? ""} ${flag}`;
  const args = ["build", "--platform", ...profile, ...places, ...names, ...header, ...extra];
  await tool("napi", args, { env });
}

/**
 * Builds everything.
 * @param {readonly string[]} [extra] arguments of the napi command
 */
export async function build(extra) {
  await step("native engine", () => buildNative(extra));
  await step("TypeScript", bundle);
}

if (import.meta.main) {
  await script(async () => {
    const [only, ...extra] = process.argv.slice(2);
    if (only === undefined) await build();
    else if (only === "--typescript") await step("TypeScript", bundle);
    else if (only === "--native") await step("native engine", () => buildNative(extra));
    else throw new ScriptError("usage: npm run build [-- --typescript | --native ARGUMENTS...]");
  });
}
