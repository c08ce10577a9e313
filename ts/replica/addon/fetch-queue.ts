/** Waits for evicted keys to be read from disk. */
import { scheduler } from "../../base/flow/scheduler.ts";
import { DISK_WAIT_MS } from "../../base/limits.ts";

/** Concurrent blocking reads of evicted keys. Matches the engine's thread count for them. */
export const FETCHING_THREADS_MAX = 8;
/** Queries resumed per event-loop turn after their keys were loaded from disk. */
export const FETCHED_PER_TURN_MIN = 32;
/** Share of waiting queries resumed per turn, if that exceeds `FETCHED_PER_TURN_MIN`. */
const FETCHED_PER_TURN_SHARE = 0.25;

/** How long to poll for the next key, once per event-loop turn, in milliseconds. */
const POLL_MS = 0.3;
/** After polling times out, this many missing keys go straight to threads. */
const UNPOLLED_KEYS = 16;

/** The storage that keys are fetched from. */
export interface FetchSource {
  /** Whether the key can be read without blocking. */
  isReadable(group: number, key: Uint8Array): boolean;
  /** Blocks an engine thread until the key can be read. */
  awaitKey(group: number, key: Uint8Array): Promise<void>;
}

interface Fetch {
  readonly group: number;
  readonly key: Uint8Array;
  resolve(done: Promise<undefined> | undefined): void;
  reject(error: unknown): void;
}

/**
 * The queue of disk reads that queries are waiting for.
 *
 * On Linux, the failed non-blocking read has already started the I/O. A fast disk finishes before a
 * thread could report it, and using a thread costs more than the query, so keys are polled first.
 * On a slow disk, threads wait for the first few keys; most later ones have arrived by then.
 */
export class FetchQueue {
  private readonly source: FetchSource;
  /** In the order in which the reads were issued. */
  private readonly waiting: Fetch[] = [];
  private threads = 0;
  /** When the latest thread started waiting, in seconds of process uptime. */
  private lastStartedAt = 0;
  private pollsToSkip = 0;
  /** When to stop polling for the first key, in seconds of uptime. Set on its first miss. */
  private pollDeadline: number | null = null;
  private isPollScheduled = false;

  constructor(source: FetchSource) {
    this.source = source;
  }

  /**
   * Resolves once a key that just missed is readable, or at once to "stuck" if the disk stalled.
   */
  fetch(group: number, key: Uint8Array): Promise<"stuck" | undefined> {
    if (this.isStuck()) return Promise.resolve("stuck");
    return new Promise((resolve, reject) => {
      this.waiting.push({ group, key, resolve, reject });
      this.schedulePoll();
    });
  }

  private isStuck(): boolean {
    if (this.threads < FETCHING_THREADS_MAX) return false;
    return process.uptime() - this.lastStartedAt > DISK_WAIT_MS / 1000;
  }

  private schedulePoll(): void {
    if (this.isPollScheduled || this.waiting.length === 0) return;
    this.isPollScheduled = true;
    scheduler.atTurnEnd(this.poll);
  }

  private readonly poll = (): void => {
    const { waiting } = this;
    const share = Math.ceil(waiting.length * FETCHED_PER_TURN_SHARE);
    const limit = Math.min(waiting.length, Math.max(FETCHED_PER_TURN_MIN, share));
    let done = 0;
    for (; done < limit && this.settle(waiting[done] as Fetch); done++) this.pollDeadline = null;
    waiting.splice(0, done);
    this.isPollScheduled = false;
    if (done === limit || this.threads < FETCHING_THREADS_MAX) this.schedulePoll();
  };

  /** Resolves a fetch or passes it to a thread. Returns `false` if it must stay queued. */
  private settle({ group, key, resolve, reject }: Fetch): boolean {
    try {
      if (this.source.isReadable(group, key)) resolve(undefined);
      else if (this.shouldUseThread()) resolve(this.fetchOnThread(group, key));
      else return false;
    } catch (error) {
      reject(error);
    }
    return true;
  }

  /** Whether to stop polling for the missing key and use a thread. */
  private shouldUseThread(): boolean {
    if (this.threads === FETCHING_THREADS_MAX) return false;
    const now = process.uptime();
    this.pollDeadline ??= now + POLL_MS / 1000;
    if (this.pollsToSkip === 0 && now >= this.pollDeadline) this.pollsToSkip = UNPOLLED_KEYS;
    return this.pollsToSkip > 0;
  }

  private async fetchOnThread(group: number, key: Uint8Array): Promise<undefined> {
    this.pollsToSkip--;
    this.threads++;
    this.lastStartedAt = process.uptime();
    try {
      await this.source.awaitKey(group, key);
    } finally {
      this.threads--;
      this.schedulePoll();
    }
  }
}
