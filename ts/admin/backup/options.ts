/** Validates backup and restore options. */

import { checkNames } from "../../base/validation.ts";
import type { BackupOptions, RestoreOptions } from "../backup-file/types.ts";
import { invalidInput } from "../input.ts";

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
      throw invalidInput("lostFrom must be the directory of a backup");
    if (lost === undefined)
      throw invalidInput("lostFrom needs lost: the shards to copy from that backup");
  }
  return { ...common, lost, lostFrom };
}

/** @throws `INVALID_ARGUMENT`, `INVALID_OPTION` */
export function checkStatusOptions(options: unknown): BackupOptions {
  return checkCommonOptions("backupStatus", options, STATUS_NAMES);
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
export function checkRestoreOptions(options: unknown): RestoreOptions {
  const common = checkCommonOptions("restore", options, RESTORE_NAMES);
  const { overwrite } = options as RestoreOptions;
  if (overwrite !== undefined && typeof overwrite !== "boolean") {
    throw invalidInput("overwrite must be true or false");
  }
  return { ...common, overwrite };
}

function checkList(option: string, names: unknown = []): void {
  if (Array.isArray(names) && names.every((name) => typeof name === "string")) return;
  throw invalidInput(`${option} must be an array of names`);
}
