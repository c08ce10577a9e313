/** Adaptive batch size for backup reads. */
import { BACKUP_BATCH_MS, BACKUP_CALL_MS } from "../../base/limits.ts";

/** The approximate time that extra chunks may add to a request. */
const EXTRA_MS: number = BACKUP_BATCH_MS / 2;
/** When single chunks are slow, probe with two once per this many requests. */
const PROBE_EVERY = 16;
/** Do not probe above this latency: a timeout would restart the range. */
const PROBE_MS_MAX: number = BACKUP_CALL_MS / 4;

/**
 * Chooses how many chunks to request: as many as arrive in twice the time of one. That is many if
 * latency dominates, and few if bandwidth does. With small fixed requests, a backup would mostly
 * wait for a busy event loop.
 */
export class BatchSizer {
  size = 1;
  private singleMs = 0;
  private singles = 0;

  /** Records a request's chunk count and duration. */
  record(chunks: number, elapsedMs: number): void {
    if (chunks === 1) {
      this.singleMs = elapsedMs;
      this.size = elapsedMs <= EXTRA_MS || this.isProbeDue(elapsedMs) ? 2 : 1;
      return;
    }
    // The single chunk may have been large or delayed, which would make low bandwidth look like
    // latency.
    this.singleMs = Math.min(this.singleMs, elapsedMs);
    const eachMs = (elapsedMs - this.singleMs) / (chunks - 1);
    const further = Math.round(Math.min(this.singleMs, EXTRA_MS) / eachMs);
    this.size = Math.min(1 + further, 2 * chunks);
  }

  private isProbeDue(elapsedMs: number): boolean {
    return elapsedMs <= PROBE_MS_MAX && this.singles++ % PROBE_EVERY === 0;
  }
}
