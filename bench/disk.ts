/** What a folder costs its disk. */
import { execFileSync } from "node:child_process";
import { readdirSync, readFileSync, statSync } from "node:fs";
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
  return filesIn(folder).reduce((sum, file) => sum + statSync(file).size, 0);
}

/** Has the system forget what it has in memory of the files in a folder; `false`: only GNU's `dd` can. */
export function evict(folder: string): boolean {
  try {
    for (const file of filesIn(folder)) {
      execFileSync("dd", [`if=${file}`, "iflag=nocache", "count=0"], { stdio: "ignore" });
    }
    return true;
  } catch {
    return false;
  }
}
