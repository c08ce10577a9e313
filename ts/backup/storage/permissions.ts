/**
 * Restricts a backup to its owner. Files get restrictive modes as well as the directory, because
 * copies keep the mode of the file.
 */
import { chmod, mkdir, stat } from "node:fs/promises";
import { dirname } from "node:path";

/** The mode of a backup's files. */
export const PRIVATE_FILE = 0o600;
/** The mode of its folders. */
export const PRIVATE_FOLDER = 0o700;
/** Permission masks. */
const GROUP_AND_WORLD = 0o077;
const WORLD = 0o007;

/** Creates an owner-only directory. Missing parents get the default mode. */
export async function makePrivateFolder(path: string): Promise<void> {
  await mkdir(dirname(path), { recursive: true });
  await mkdir(path, { mode: PRIVATE_FOLDER });
}

/**
 * Makes world-accessible paths, such as backups from before 0.3.0, owner-only. Group-only access is
 * assumed to be deliberate. Paths whose mode cannot be changed are skipped.
 */
export async function revokeWorldAccess(paths: readonly string[]): Promise<void> {
  const restrict = async (path: string): Promise<void> => {
    const { mode } = await stat(path);
    if ((mode & WORLD) !== 0) await chmod(path, mode & 0o7777 & ~GROUP_AND_WORLD);
  };
  for (const path of paths) await restrict(path).catch(() => undefined);
}
