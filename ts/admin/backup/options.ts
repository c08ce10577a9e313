/** Validates backup and restore options. */

import { RaftKVError } from "../../base/errors.ts";
import { checkNames } from "../../base/validation.ts";
import type { BackupOptions, RestoreOptions } from "../backup-file/types.ts";

const STATUS_NAMES = ["onProgress", "signal"];
const BACKUP_NAMES = ["keyspaces", "lost", "lostFrom", ...STATUS_NAMES];
const RESTORE_NAMES = ["overwrite", "keyspaces", ...STATUS_NAMES];

/** @throws `INVALID_ARGUMENT`, `INVALID_OPTION` */
export function checkBackupOptions(options: unknown): BackupOptions {
  const common = checkCommonOptions("backup", options, BACKUP_NAMES);
  const { lost, lostFrom } = options as BackupOptions;
  checkList("lost", lost);
  if (lostFrom !== undefined) {
    if (typeof lostFrom !== "string" || lostFrom === "")
      throw invalidArgument("lostFrom must be the directory of a backup");
    if (lost === undefined)
      throw invalidArgument("lostFrom needs lost: the shards to copy from that backup");
  }
  return { ...common, lost, lostFrom };
}

/** @throws `INVALID_ARGUMENT`, `INVALID_OPTION` */
export function checkStatusOptions(options: unknown): BackupOptions {
  return checkCommonOptions("backupStatus", options, STATUS_NAMES);
}

function checkCommonOptions(of: string, options: unknown, names: readonly string[]): BackupOptions {
  if (typeof options !== "object" || options === null)
    throw invalidArgument("options must be an object");
  checkNames(`option of ${of}`, options, names);
  const { keyspaces, onProgress, signal } = options as BackupOptions;
  checkList("keyspaces", keyspaces);
  if (onProgress !== undefined && typeof onProgress !== "function") {
    throw invalidArgument("onProgress must be a function");
  }
  if (signal !== undefined && !(signal instanceof AbortSignal)) {
    throw invalidArgument("signal must be an AbortSignal");
  }
  return { keyspaces, onProgress, signal };
}

/** @throws `INVALID_ARGUMENT`, `INVALID_OPTION` */
export function checkRestoreOptions(options: unknown): RestoreOptions {
  const common = checkCommonOptions("restore", options, RESTORE_NAMES);
  const { overwrite } = options as RestoreOptions;
  if (overwrite !== undefined && typeof overwrite !== "boolean") {
    throw invalidArgument("overwrite must be true or false");
  }
  return { ...common, overwrite };
}

function checkList(option: string, names: unknown = []): void {
  if (Array.isArray(names) && names.every((name) => typeof name === "string")) return;
  throw invalidArgument(`${option} must be an array of names`);
}

function invalidArgument(message: string): RaftKVError {
  return new RaftKVError("INVALID_ARGUMENT", message, { outcome: "not applied" });
}
