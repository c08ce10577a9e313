/**
 * Runs the journal's tests under Wine, and checks in Wine's trace that renames are write-through,
 * since Windows cannot fsync a directory. Part of `npm run test:long`.
 *
 * Needs Wine and MinGW (Debian: wine, wine64, gcc-mingw-w64-x86-64, g++-mingw-w64-x86-64).
 */
import { attempt, run, ScriptError, script } from "./steps.mjs";
import { findMissing } from "./toolchain.mjs";
import { MINGW_COMPILER, MINGW_TARGET, withWine } from "./wine.mjs";

const TEST = ["test", "--locked", "--release", "-p", "raft-kv-journal", "--target", MINGW_TARGET];
const MOVEFILE_WRITE_THROUGH = 8;
/** Matches a rename in Wine's trace, capturing the old name and the flags. */
const RENAME = /MoveFileWithProgressW \(L"([^"]*\.writing)".*,([0-9a-f]+)\)/g;

await script(async () => {
  const missing = await findMissing(["wine", MINGW_COMPILER]);
  if (missing !== undefined) return console.log(`${missing} is not installed: skipped`);
  await run("rustup", ["target", "add", MINGW_TARGET]);
  await withWine(async (wine) => {
    const env = { ...wine, CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER: "wine" };
    // Wine's locks are advisory, so the tests that read a locked file can run.
    await run("cargo", [...TEST, "--", "--include-ignored"], { env });
    await checkRenames(env);
  });
});

/** @param {NodeJS.ProcessEnv} env */
async function checkRenames(env) {
  const traced = { env: { ...env, WINEDEBUG: "-all,+file" }, quiet: true };
  const { errors } = await attempt("cargo", [...TEST, "--lib", "tests::snapshots"], traced);
  const renames = [...errors.matchAll(RENAME)];
  if (renames.length === 0) throw new ScriptError("Wine's trace contains no rename");
  for (const [, name, flags] of renames) {
    if ((Number.parseInt(flags ?? "", 16) & MOVEFILE_WRITE_THROUGH) !== 0) continue;
    throw new ScriptError(`${name} was renamed without MOVEFILE_WRITE_THROUGH`);
  }
  console.log(`ok    ${renames.length} renames were written through`);
}
