/**
 * `npm run build`: compiles the addon into native/ and bundles TypeScript into dist/. What is up to
 * date is left alone. `--typescript` bundles only, `--native` compiles only; what stands behind it
 * goes to the napi command, which compiles for other platforms: `--native --target TRIPLE`.
 */
import { existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { bundle } from "./bundle.mjs";
import { bindingHeader, engineFingerprint, filesUnder } from "./sources.mjs";
import { ROOT, ScriptError, script, step, tool } from "./steps.mjs";
import { requireRust } from "./toolchain.mjs";

const NATIVE = join(ROOT, "native");
const STAMP = join(NATIVE, "built.stamp");

/** Has the addon compiled as users get it, which takes twice as long. */
export const AS_PACKED = ["--profile", "packed"];

/**
 * Compiles the addon unless the one that is there was made from the same sources.
 * @param {readonly string[]} [further] arguments of the napi command
 */
export async function buildNative(further = []) {
  const stamp = stampOf(further);
  const built = ["binding.cjs", "binding.d.cts"].every((name) => existsSync(join(NATIVE, name)));
  const binary = existsSync(NATIVE) && filesUnder(NATIVE).some((name) => name.endsWith(".node"));
  // What users get does for everything else, too.
  const fitting = further.length === 0 ? [stamp, stamp + AS_PACKED.join(" ")] : [stamp];
  if (built && binary && existsSync(STAMP) && fitting.includes(readFileSync(STAMP, "utf8"))) {
    console.log("native/ is up to date");
    return;
  }
  await stamped(further, () => compile(further));
}

/**
 * Has an addon made. What is there counts as up to date only once that has gone well.
 * @param {readonly string[]} further arguments of the napi command
 * @param {() => Promise<void>} make
 */
export async function stamped(further, make) {
  const stamp = stampOf(further);
  rmSync(STAMP, { force: true });
  await make();
  writeFileSync(STAMP, stamp);
}

/** @param {readonly string[]} further */
function stampOf(further) {
  return engineFingerprint() + further.join(" ");
}

/**
 * Compiles the addon.
 * @param {readonly string[]} further arguments of the napi command
 * @param {string} [flag] one of the Rust compiler
 */
export async function compile(further, flag) {
  console.log(`compiling with ${await requireRust()}; the first time takes a few minutes`);
  const places = ["--manifest-path", "crates/addon/Cargo.toml", "--output-dir", "native"];
  const names = ["--js", "binding.cjs", "--dts", "binding.d.cts", "--no-const-enum"];
  const header = ["--dts-header", bindingHeader()];
  const profile = further.includes("--profile") ? [] : ["--release"];
  const env = { ...process.env };
  if (flag !== undefined) env.RUSTFLAGS = `${env.RUSTFLAGS ?? ""} ${flag}`;
  const args = ["build", "--platform", ...profile, ...places, ...names, ...header, ...further];
  await tool("napi", args, { env });
}

/**
 * Builds everything.
 * @param {readonly string[]} [further] arguments of the napi command
 */
export async function build(further) {
  await step("native engine", () => buildNative(further));
  await step("TypeScript", bundle);
}

if (process.argv[1] === import.meta.filename) {
  await script(async () => {
    const [only, ...further] = process.argv.slice(2);
    if (only === undefined) await build();
    else if (only === "--typescript") await step("TypeScript", bundle);
    else if (only === "--native") await step("native engine", () => buildNative(further));
    else throw new ScriptError("usage: npm run build [-- --typescript | --native ARGUMENTS...]");
  });
}
