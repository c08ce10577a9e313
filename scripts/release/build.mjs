/**
 * `node scripts/release/build.mjs TARGET [--quick] [--mingw]`: builds one platform's release binary
 * into native/ and checks which system libraries it needs. `--quick` skips link-time and
 * profile-guided optimisation. Linux targets, and macOS targets on another system, need the tools in
 * requirements.txt. `--mingw` builds the Windows binary without MSVC, for tests under Wine.
 */
import { mkdirSync, readFileSync, renameSync } from "node:fs";
import { devNull } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { buildNative, PACKED_PROFILE } from "../build.mjs";
import { binaryOf, TARGETS } from "../pack.mjs";
import { ROOT, run, ScriptError, script } from "../steps.mjs";
import { MINGW_COMPILER, MINGW_TARGET } from "../wine.mjs";
import { checkPortable, GLIBC_BASELINE } from "./portability.mjs";

/** Training runs the binary, so it is limited to the platform of the Linux build machine. */
const TRAINED_TARGET = "x86_64-unknown-linux-gnu";

await script(async () => {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: { quick: { type: "boolean" }, mingw: { type: "boolean" } },
  });
  const target = TARGETS.find(({ triple }) => triple === positionals[0]);
  if (target === undefined) {
    const triples = TARGETS.map(({ triple }) => triple).join(", ");
    throw new ScriptError(
      `usage: build.mjs TARGET [--quick] [--mingw], where TARGET is one of ${triples}`,
    );
  }
  const { triple, abi } = target;
  const name = binaryOf(target);
  if (values.mingw && abi !== "msvc") throw new ScriptError("--mingw is only for Windows");
  const args = values.mingw ? await prepareMingw() : prepare(target);
  if (values.quick) await buildNative(args);
  else if (triple === TRAINED_TARGET) await run(process.execPath, ["scripts/train.mjs", ...args]);
  else await buildNative([...PACKED_PROFILE, ...args]);
  if (values.mingw) {
    renameSync(join(ROOT, "native", name.replace("msvc", "gnu")), join(ROOT, "native", name));
  }
  checkPortable(name, readFileSync(join(ROOT, "native", name)));
  console.log(`built native/${name}`);
});

/**
 * Sets up the environment for a target's toolchain, and returns the arguments of the napi command.
 * @param {import("../pack.mjs").Target} target
 */
function prepare({ triple, platform, abi }) {
  // Zig links against the glibc version in the target's suffix, whatever the build machine has.
  const args = ["--target", abi === "gnu" ? `${triple}.${GLIBC_BASELINE}` : triple];
  if (abi === "msvc") {
    process.env.RUSTFLAGS = `${process.env.RUSTFLAGS ?? ""} -Ctarget-feature=+crt-static`;
  } else if (platform === "linux" || platform !== process.platform) args.push("--cross-compile");
  return args;
}

/**
 * Like `prepare`, for MinGW. With `dyn-symbols` the addon looks up Node-API in node.exe, as an MSVC
 * build does. napi-rs still insists on linking libnode.dll, so it gets an empty one.
 */
async function prepareMingw() {
  const folder = join(ROOT, "target/libnode");
  mkdirSync(folder, { recursive: true });
  const empty = ["-shared", "-x", "c", devNull, "-o", join(folder, "libnode.dll")];
  await run(MINGW_COMPILER, empty);
  process.env.LIBNODE_PATH = folder;
  return ["--target", MINGW_TARGET, "--features", "napi/dyn-symbols"];
}
