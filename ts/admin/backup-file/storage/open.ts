/** Opens the storage at a location. */

import { parseLocation } from "../../../base/backup-location.ts";
import { RaftKVError } from "../../../base/errors.ts";
import { DirectoryStorage } from "./directory.ts";
import type { BackupStorage } from "./storage.ts";

/**
 * Opens a directory or `s3://bucket/prefix`. Nothing is created or contacted until the first
 * operation.
 *
 * @throws `INVALID_ARGUMENT` for any other URL.
 */
export async function openStorage(location: string): Promise<BackupStorage> {
  const parsed = parseLocation(location);
  if (parsed.kind === "directory") return new DirectoryStorage(parsed.path);
  throw new RaftKVError("INVALID_ARGUMENT", "backups in object storage are not supported");
}
