/** A temporary Wine prefix in which Rust programs and Node.js run. */
import { existsSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { attempt, run } from "./steps.mjs";

export const MINGW_TARGET = "x86_64-pc-windows-gnu";
export const MINGW_COMPILER = "x86_64-w64-mingw32-gcc";

/** Rust's standard library needs this function, which Wine 8.0 lacks. */
const RANDOM = `#include <windows.h>
#include <ntsecapi.h>
__declspec(dllexport) BOOL ProcessPrng(PBYTE into, SIZE_T bytes) { return RtlGenRandom(into, bytes); }
`;

/** @param {(env: NodeJS.ProcessEnv) => Promise<unknown>} work gets the environment for `wine` */
export async function withWine(work) {
  const prefix = mkdtempSync(join(tmpdir(), "raft-kv-wine-"));
  const env = { ...process.env, WINEPREFIX: prefix, WINEDEBUG: "-all" };
  try {
    await run("wine", ["wineboot", "--init"], { env, quiet: true });
    await addRandom(prefix);
    await work(env);
  } finally {
    await attempt("wineserver", ["--wait"], { env });
    rmSync(prefix, { recursive: true });
  }
}

/** @param {string} prefix */
async function addRandom(prefix) {
  const library = join(prefix, "drive_c/windows/system32/bcryptprimitives.dll");
  if (existsSync(library)) return;
  const source = join(prefix, "random.c");
  writeFileSync(source, RANDOM);
  await run(MINGW_COMPILER, ["-shared", "-o", library, source]);
}
