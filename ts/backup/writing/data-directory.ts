/** Keeps backups out of the data directories on this machine. */

import { access, realpath } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import { refusal } from "../common.ts";

/** What every data directory has. Its node may be another process, as it is for the CLI. */
const DATA_FILES = ["format", "lock", "log"];

/** @throws `INVALID_ARGUMENT` if a path, which need not exist, is in a data directory */
export async function checkOutsideDataDirectories(path: string): Promise<void> {
  for (let folder = resolve(path); ; folder = dirname(folder)) {
    folder = await realpath(folder).catch(() => folder);
    if (await isDataDirectory(folder)) {
      const message = `${path} is inside the data directory ${folder}, so the backup would be lost with the data: choose a location outside it`;
      throw refusal(message);
    }
    if (folder === dirname(folder)) return;
  }
}

async function isDataDirectory(folder: string): Promise<boolean> {
  const files = await Promise.allSettled(DATA_FILES.map(async (it) => access(join(folder, it))));
  return files.every(({ status }) => status === "fulfilled");
}
