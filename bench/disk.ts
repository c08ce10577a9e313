/** What a folder costs its disk. */
import { execFileSync, spawnSync } from "node:child_process";
import { existsSync, readdirSync, readFileSync, statSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { join } from "node:path";

const SECTOR_BYTES = 512;
/** Which of a disk's counts it is. */
const SECTORS_WRITTEN = 6;

/**
 * Bytes that the disk of a folder has written, `null` where the system does not tell. What Linux counts for
 * a process is up to twenty times as much.
 */
export function writtenBytes(folder: string): number | null {
  const { dev } = statSync(folder);
  const device = `${(dev >> 8) & 0xfff}:${(dev & 0xff) | ((dev >> 12) & 0xfff00)}`;
  try {
    execFileSync("sync");
    const counts = readFileSync(`/sys/dev/block/${device}/stat`, "utf8").trim().split(/\s+/);
    return Number(counts[SECTORS_WRITTEN]) * SECTOR_BYTES;
  } catch {
    return null;
  }
}

function filesIn(folder: string): string[] {
  return readdirSync(folder, { recursive: true, encoding: "utf8" }).map((it) => join(folder, it));
}

/** Bytes that a folder takes in which nothing changes. */
export function usedBytes(folder: string): number {
  const sizeOf = (file: string) => statSync(file, { throwIfNoEntry: false })?.size ?? 0;
  return filesIn(folder).reduce((sum, file) => sum + sizeOf(file), 0);
}

/** Has the system bring the files of a folder into its memory; some may be deleted meanwhile. */
export async function warm(folder: string): Promise<void> {
  for (const file of filesIn(folder)) await readFile(file).catch(() => undefined);
}

/** Has the system forget what it has in memory of the files in a folder; `false`: only GNU's `dd` can. */
export function evict(folder: string): boolean {
  const dropped = (file: string) =>
    spawnSync("dd", [`if=${file}`, "iflag=nocache", "count=0"]).status === 0;
  return filesIn(folder).every((file) => dropped(file) || !existsSync(file));
}
