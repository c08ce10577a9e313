/** Files that only their owner can read, and that other processes never see half-written. */
import { randomBytes, randomUUID } from "node:crypto";
import {
  chmodSync,
  existsSync,
  linkSync,
  lstatSync,
  mkdirSync,
  readFileSync,
  renameSync,
  rmSync,
  type Stats,
  writeFileSync,
} from "node:fs";

/** Creates a folder with mode 0700, or tightens an existing one. Its parent must exist. */
export function makePrivateFolder(folder: string): void {
  try {
    mkdirSync(folder, { mode: 0o700 });
  } catch (error) {
    if (!existsSync(folder)) throw error;
  }
  // Whoever prepared the folder could know the secrets in it.
  if (!isOwnFolder(lstatSync(folder))) throw new Error("it is not a directory that this user owns");
  chmodSync(folder, 0o700);
}

/** Whether the folder belongs to this user and is closed to all others. Windows has no modes. */
export function isPrivateFolder(folder: string): boolean {
  const found = lstatSync(folder);
  return isOwnFolder(found) && (process.platform === "win32" || (found.mode & 0o077) === 0);
}

function isOwnFolder(found: Stats): boolean {
  return found.isDirectory() && found.uid === (process.geteuid?.() ?? found.uid);
}

/** Reads a secret, generating it if the file is missing. Concurrent processes get the same one. */
export function readOrCreateSecret(path: string): string {
  try {
    // Unlike renaming, linking fails if another process was faster.
    if (!existsSync(path)) install(path, randomBytes(32).toString("hex"), "create");
  } catch (error) {
    if (!existsSync(path)) throw error;
  }
  return readFileSync(path, "utf8");
}

/** Replaces a file atomically. */
export function replaceFile(path: string, text: string): void {
  install(path, text, "replace");
}

function install(path: string, text: string, mode: "create" | "replace"): void {
  const temporary = `${path}.${randomUUID()}`;
  try {
    writeFileSync(temporary, text, { mode: 0o600, flush: mode === "create" });
    if (mode === "create") linkSync(temporary, path);
    else renameSync(temporary, path);
  } finally {
    rmSync(temporary, { force: true });
  }
}
