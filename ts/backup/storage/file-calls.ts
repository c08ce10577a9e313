/** File system calls that end, and hold at most one thread, even if a network mount hangs. */
import type { FileHandle } from "node:fs/promises";
import { RaftKVError } from "../../base/errors.ts";
import { ENDED, withinDeadline } from "../../base/flow/deadline.ts";
import { aborted } from "../common.ts";
import { backupFailed } from "../format.ts";

/** Time for one file system call. An fsync on a saturated disk can take many seconds. */
export const FILE_CALL_MS_MAX = 120_000;

/** The unsettled calls for one root. */
interface Queue {
  last: Promise<unknown>;
  /** Set from a timeout until a call settles. */
  isStalled: boolean;
}

/** Shared by the whole process, because each retry opens its storage again. */
const queues = new Map<string, Queue>();

/**
 * Runs the calls for one root directory one at a time. A hung call cannot be cancelled, and keeps
 * one of libuv's four threads, which the application needs for files, DNS and crypto. `work` must
 * not make another call through this class.
 */
export class FileCalls {
  private readonly root: string;

  /** @param root - An absolute path. */
  constructor(root: string) {
    this.root = root;
  }

  /**
   * Fails at once while an earlier call has timed out and not returned. Work that has begun may
   * take effect after an error.
   *
   * @param what - The start of the error message.
   * @throws `BACKUP_FAILED`, `ABORTED`
   */
  async run<T>(what: string, work: () => Promise<T>, signal?: AbortSignal): Promise<T> {
    if (signal?.aborted) throw aborted();
    if (queues.get(this.root)?.isStalled) throw stalled(what);
    let isWanted = true;
    const done = this.enqueue(() => (isWanted ? work() : Promise.reject(aborted())));
    const result = await this.wait(done, signal).catch((error: unknown) => {
      throw backupFailed(what, error);
    });
    if (result !== ENDED) return result;
    isWanted = false;
    throw signal?.aborted ? aborted() : stalled(what);
  }

  /** Like `run`, and closes a file that opens after the call has failed. */
  async open<T extends FileHandle | undefined>(what: string, work: () => Promise<T>): Promise<T> {
    let opening: Promise<T> | undefined;
    try {
      return await this.run(what, () => (opening = work()));
    } catch (error) {
      if (opening !== undefined) await this.cleanUp(async () => (await opening)?.close());
      throw error;
    }
  }

  /** Never fails. If the file system has stalled, the work is done when it answers again. */
  async cleanUp(work: () => Promise<unknown>): Promise<void> {
    const done = this.enqueue(work).catch(() => undefined);
    if (!queues.get(this.root)?.isStalled) await this.wait(done, undefined);
  }

  private enqueue<T>(work: () => Promise<T>): Promise<T> {
    const queue = queues.get(this.root) ?? { last: Promise.resolve(), isStalled: false };
    queues.set(this.root, queue);
    const done = queue.last.then(work);
    const settle = (): void => {
      queue.isStalled = false;
      if (queue.last === last) queues.delete(this.root);
    };
    const last = done.then(settle, settle);
    queue.last = last;
    return done;
  }

  private async wait<T>(done: Promise<T>, signal?: AbortSignal): Promise<T | typeof ENDED> {
    const result = await withinDeadline(done, FILE_CALL_MS_MAX, signal);
    const queue = queues.get(this.root);
    if (result === ENDED && !signal?.aborted && queue !== undefined) queue.isStalled = true;
    return result;
  }
}

function stalled(what: string): RaftKVError {
  const reason = `the file system has not answered for ${FILE_CALL_MS_MAX / 1000} seconds`;
  return new RaftKVError("BACKUP_FAILED", `${what}: ${reason}. Check the disk or the mount`);
}
