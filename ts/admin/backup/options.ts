/** Validates backup and restore options. */

import { isUint8Array } from "node:util/types";
import type { RestoreSettings } from "../../backup/restoring/restore.ts";
import type { BackupOptions, RestoreOptions } from "../../backup/types.ts";
import { copyKey } from "../../base/codec/key.ts";
import type { KeyPrefix } from "../../base/codec/key-prefix.ts";
import { checkNames } from "../../base/validation.ts";
import { checkKeyspaceName } from "../../config/options/checks.ts";
import { invalidInput } from "../input.ts";
import { readRestoreTime } from "./restore-time.ts";

/** The start of the names of raft-kv's own keyspaces. */
const INTERNAL_PREFIX = "raft-kv.";
const STATUS_NAMES = ["onProgress", "signal"];
const BACKUP_NAMES = ["keyspaces", "lost", "lostFrom", ...STATUS_NAMES];
const RESTORE_NAMES = [
  "overwrite",
  "exact",
  "dryRun",
  "reapply",
  "keyspaces",
  "prefix",
  "as",
  "time",
  ...STATUS_NAMES,
];

/** @throws `INVALID_ARGUMENT`, `INVALID_OPTION` */
export function checkBackupOptions(options: unknown): BackupOptions {
  const common = checkCommonOptions("backup", options, BACKUP_NAMES);
  const { lost, lostFrom } = options as BackupOptions;
  checkList("lost", lost);
  if (lostFrom !== undefined) {
    if (typeof lostFrom !== "string" || lostFrom === "")
      throw invalidInput("lostFrom must be the directory of a backup");
    if (lost === undefined)
      throw invalidInput("lostFrom needs lost: the shards to copy from that backup");
  }
  return { ...common, lost, lostFrom };
}

/** @throws `INVALID_ARGUMENT`, `INVALID_OPTION` */
export function checkStatusOptions(
  options: unknown,
): BackupOptions & { readonly time: number | undefined } {
  const common = checkCommonOptions("backupStatus", options, ["time", ...STATUS_NAMES]);
  const { time } = options as RestoreOptions;
  return { ...common, time: time === undefined ? undefined : readRestoreTime(time) };
}

function checkCommonOptions(of: string, options: unknown, names: readonly string[]): BackupOptions {
  if (typeof options !== "object" || options === null)
    throw invalidInput("options must be an object");
  checkNames(`option of ${of}`, options, names);
  const { keyspaces, onProgress, signal } = options as BackupOptions;
  checkList("keyspaces", keyspaces);
  if (onProgress !== undefined && typeof onProgress !== "function") {
    throw invalidInput("onProgress must be a function");
  }
  if (signal !== undefined && !(signal instanceof AbortSignal)) {
    throw invalidInput("signal must be an AbortSignal");
  }
  return { keyspaces, onProgress, signal };
}

/** @throws `INVALID_ARGUMENT`, `INVALID_OPTION` */
export function checkRestoreOptions(options: unknown): RestoreSettings {
  const common = checkCommonOptions("restore", options, RESTORE_NAMES);
  const { overwrite, exact, dryRun, reapply, prefix, as, time } = options as RestoreOptions;
  const flags = { overwrite, exact, dryRun, reapply };
  for (const [name, flag] of Object.entries(flags))
    if (flag !== undefined && typeof flag !== "boolean")
      throw invalidInput(`${name} must be true or false`);
  if (exact && overwrite === false)
    throw invalidInput("an exact restore overwrites keys: omit overwrite");
  // A missing variable must not turn one tenant's restore, or a copy, into a restore of everything.
  for (const name of ["prefix", "as"] as const)
    if (name in (options as object) && (options as RestoreOptions)[name] === undefined)
      throw invalidInput(`${name} is undefined: give it a value, or omit the option`);
  if (as !== undefined) checkKeyspaceName(as);
  if (as?.startsWith(INTERNAL_PREFIX))
    throw invalidInput(
      `names that begin with "${INTERNAL_PREFIX}" are reserved: give the copy another name`,
    );
  return {
    ...common,
    ...flags,
    as,
    prefix: prefix === undefined ? undefined : checkPrefix(prefix),
    time: time === undefined ? undefined : readRestoreTime(time),
  };
}

function checkPrefix(prefix: unknown): KeyPrefix {
  if (typeof prefix !== "string" && !Array.isArray(prefix) && !isUint8Array(prefix))
    throw invalidInput("prefix must be an array, a string or a Uint8Array");
  if (prefix.length === 0) throw invalidInput("the prefix is empty: omit it to restore all keys");
  return copyKey(prefix) as KeyPrefix;
}

function checkList(option: string, names: unknown = []): void {
  if (Array.isArray(names) && names.every((name) => typeof name === "string")) return;
  throw invalidInput(`${option} must be an array of names`);
}
