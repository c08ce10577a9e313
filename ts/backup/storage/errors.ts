/** The errors that all storages share. */
import type { RaftKVError } from "../../base/errors.ts";
import { backupDamaged } from "../format.ts";

const missing = new WeakSet<object>();

/** The error for reading an object that does not exist. */
export function missingObject(path: string): RaftKVError {
  const error = backupDamaged(path, "is missing");
  missing.add(error);
  return error;
}

/** Whether `read` failed because the object does not exist. */
export function isMissingObject(error: unknown): boolean {
  return missing.has(error as object);
}

/** Whether a write failed because the storage is full. Object stores report that as `ENOSPC` too. */
export function isOutOfSpace(error: unknown): boolean {
  const { code } = ((error as Error).cause ?? {}) as NodeJS.ErrnoException;
  return code === "ENOSPC" || code === "EDQUOT";
}
