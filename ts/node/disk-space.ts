/** Recovery from a full disk. */
import { statfs } from "node:fs/promises";
import { Backoff } from "../base/flow/backoff.ts";
import { pause } from "../base/flow/deadline.ts";
import { asError } from "../calls/call.ts";

/** Free space required before a node reopens after its disk filled up. */
const FREE_DISK_BYTES_MIN: number = 32 * 1024 * 1024;
/** Poll interval for free disk space, and the initial backoff before reopening. */
const FREE_DISK_POLL_MS = 1_000;

/** A disk that keeps filling up makes the node replay its log on every reopening. */
const REOPEN_BACKOFF = new Backoff(FREE_DISK_POLL_MS, 60_000);

async function hasFreeSpace(directory: string): Promise<boolean> {
  try {
    const { bavail, bsize } = await statfs(directory);
    return bavail * bsize >= FREE_DISK_BYTES_MIN;
  } catch {
    return false;
  }
}

/** Waits for free disk space, with a backoff that grows with every reopening. */
export class DiskSpaceWaiter {
  private retries = 0;

  /** Waits for free space while `isWanted`. With `isIdle`, the process may exit meanwhile. */
  async wait(directory: string, isWanted: () => boolean, isIdle = false): Promise<void> {
    const from = performance.now() + REOPEN_BACKOFF.delayMs(this.retries++);
    do await pause(FREE_DISK_POLL_MS, undefined, isIdle);
    while (isWanted() && (performance.now() < from || !(await hasFreeSpace(directory))));
  }

  /** Runs `open`, retrying after `STORAGE_FULL` and transient errors. */
  async open<Opened>(
    directory: string,
    open: () => Promise<Opened>,
    signal: AbortSignal,
  ): Promise<Opened> {
    for (;;) {
      try {
        return await open();
      } catch (error) {
        const { code, action } = asError(error);
        const isTransient = code === "STORAGE_FULL" || action === "retry";
        if (!isTransient || signal.aborted) throw error;
      }
      await this.wait(directory, () => !signal.aborted);
    }
  }
}
