/** Disk usage and page cache control. */
import { spawnSync } from "node:child_process";
import { existsSync, readdirSync, statSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { join } from "node:path";

function filesIn(folder: string): string[] {
  return readdirSync(folder, { recursive: true, encoding: "utf8" }).map((it) => join(folder, it));
}

/** Total file size in a folder. Only accurate while the folder is not being modified. */
export function usedBytes(folder: string): number {
  const sizeOf = (file: string) => statSync(file, { throwIfNoEntry: false })?.size ?? 0;
  return filesIn(folder).reduce((sum, file) => sum + sizeOf(file), 0);
}

/** Loads a folder's files into the page cache, ignoring those deleted meanwhile. */
export async function warm(folder: string): Promise<void> {
  for (const file of filesIn(folder)) await readFile(file).catch(() => undefined);
}

/** Drops a folder's files from the page cache. Returns `false` on failure, as without GNU `dd`. */
export function evict(folder: string): boolean {
  const dropped = (file: string) =>
    spawnSync("dd", [`if=${file}`, "iflag=nocache", "count=0"]).status === 0;
  return filesIn(folder).every((file) => dropped(file) || !existsSync(file));
}
