/** Checks build prerequisites up front, and explains how to install missing ones. */
import { existsSync, readFileSync } from "node:fs";
import { delimiter, join } from "node:path";
import { attempt, ROOT, run, ScriptError } from "./steps.mjs";

const INSTALL_RUST = `Install Rust (one minute, no root needed), open a new shell, and run the command again:

    curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh

On Windows: https://rustup.rs`;

/**
 * Returns rustc's version line. Throws if Rust is missing or too old.
 * @returns {Promise<string>}
 */
export async function requireRust() {
  const wanted = /^rust-version = "([\d.]+)"/m.exec(readFileSync(join(ROOT, "Cargo.toml"), "utf8"));
  if (wanted?.[1] === undefined) throw new ScriptError("Cargo.toml names no rust-version");
  for (const command of ["cargo", "rustc"]) {
    const { output, errors, code } = await attempt(command, ["--version"], { quiet: true });
    if (code !== 0) {
      throw new ScriptError(
        `raft-kv's engine is written in Rust and is compiled here, but \`${command}\` does not run:\n` +
          `  ${errors.trim()}\n\n${INSTALL_RUST}`,
      );
    }
    if (command === "rustc") {
      const found = /\d+\.\d+(\.\d+)?/.exec(output)?.[0] ?? "0.0";
      if (olderThan(found, wanted[1])) {
        throw new ScriptError(
          `raft-kv needs Rust ${wanted[1]} or newer; found ${output.trim()}.\n\n` +
            "Update it with `rustup update stable`, or:\n\n" +
            INSTALL_RUST,
        );
      }
      return output.trim();
    }
  }
  throw new ScriptError("unreachable: rustc was not asked");
}

/**
 * Finds an llvm-profdata that matches rustc's LLVM version. Others cannot read its raw profiles.
 * @returns {Promise<string>}
 */
export async function requireProfdata() {
  await requireRust();
  const wanted = llvmOf(await run("rustc", ["--version", "--verbose"], { quiet: true }));
  const libraries = await run("rustc", ["--print", "target-libdir"], { quiet: true });
  for (const tool of [join(libraries.trim(), "../bin/llvm-profdata"), "llvm-profdata"]) {
    const { output, code } = await attempt(tool, ["--version"], { quiet: true });
    if (code === 0 && llvmOf(output) === wanted) return tool;
  }
  throw new ScriptError(
    `Profile-guided optimisation needs llvm-profdata of LLVM ${wanted}: run \`rustup component add llvm-tools\`, or put one on PATH.`,
  );
}

/**
 * Returns the first of `commands` that is not installed.
 * @param {readonly string[]} commands
 */
export async function findMissing(commands) {
  for (const command of commands) {
    const { code } = await attempt(command, ["--version"], { quiet: true });
    if (code !== 0) return command;
  }
  return undefined;
}

/** Returns PATH without the folders that contain Cargo, as on a machine without Rust. */
export function pathWithoutRust() {
  const cargo = process.platform === "win32" ? "cargo.exe" : "cargo";
  const folders = (process.env.PATH ?? "").split(delimiter);
  return folders.filter((folder) => !existsSync(join(folder, cargo))).join(delimiter);
}

/** @param {string} about a tool's `--version` output */
function llvmOf(about) {
  return /LLVM version:? (\d+)/.exec(about)?.[1];
}

/**
 * @param {string} found
 * @param {string} wanted
 */
function olderThan(found, wanted) {
  const [a, b] = [found, wanted].map((version) => version.split(".").map(Number));
  const major = (a?.[0] ?? 0) - (b?.[0] ?? 0);
  return major !== 0 ? major < 0 : (a?.[1] ?? 0) < (b?.[1] ?? 0);
}
