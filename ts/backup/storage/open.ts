/** Opens the storage at a location. */

import { parseLocation } from "../../base/backup-location.ts";
import { DirectoryStorage } from "./directory.ts";
import { S3Storage } from "./s3.ts";
import { connectS3 } from "./s3-client.ts";
import type { BackupStorage } from "./storage.ts";

/**
 * Opens a directory or `s3://bucket/prefix`. Nothing is created or contacted until the first
 * operation.
 *
 * @throws `INVALID_ARGUMENT` for any other URL.
 * @throws `NOT_FOUND` if the AWS SDK is needed and not installed.
 */
export async function openStorage(location: string): Promise<BackupStorage> {
  const parsed = parseLocation(location);
  if (parsed.kind === "directory") return new DirectoryStorage(parsed.path);
  return new S3Storage(parsed, await connectS3());
}
