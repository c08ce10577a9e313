/** Measures the time that a shard spends in its module, for the automatic policy. */

/** A call that takes this long makes the two clock reads negligible, so the next is timed too. */
const SLOW_CALL_MS = 0.02;
/** Of faster calls, one in up to this many is timed. */
const STRIDE_MAX = 64;

/** A shard's commands and queries in one period. */
export interface Work {
  readonly calls: number;
  /** The calls that this process made itself. */
  readonly localCalls: number;
  /** The estimated time in the module. */
  readonly moduleMs: number;
  /** A lower bound on the part of that time that a single key took. */
  readonly hotKeyMs: number;
}

/** Counts every call and times a sample. Finds a dominant key by weighted majority vote. */
export class WorkMeter {
  localCalls = 0;
  private calls = 0;
  private moduleMs = 0;
  private hotHash = 0;
  private hotKeyMs = 0;
  /** The number of calls that the next timed call stands for, and how many are yet to come. */
  private stride = 1;
  private untilTimed = 1;
  private seed = 1;

  /** Counts a call. Returns the argument for `end`. */
  begin(): number {
    this.calls++;
    return --this.untilTimed > 0 ? -1 : performance.now();
  }

  /** Ends a call on the key with this hash. */
  end(startedAt: number, hash: number): void {
    if (startedAt >= 0) this.record(performance.now() - startedAt, hash);
  }

  /** Counts writes that the engine has applied, which take no time in the module. */
  countPuts(count: number, localCount: number): void {
    this.calls += count;
    this.localCalls += localCount;
  }

  /** Returns the work since the last call. */
  take(): Work {
    const { calls, localCalls, moduleMs, hotKeyMs } = this;
    this.calls = this.localCalls = this.moduleMs = this.hotKeyMs = 0;
    return { calls, localCalls, moduleMs, hotKeyMs };
  }

  private record(tookMs: number, hash: number): void {
    const weight = tookMs * this.stride;
    this.moduleMs += weight;
    this.hotKeyMs += hash === this.hotHash ? weight : -weight;
    if (this.hotKeyMs < 0) {
      this.hotHash = hash;
      this.hotKeyMs = -this.hotKeyMs;
    }
    // An irregular stride cannot fall into step with a pattern of calls.
    this.seed = (this.seed * 75) % 65_537;
    this.stride = tookMs >= SLOW_CALL_MS ? 1 : 1 + (this.seed % STRIDE_MAX);
    this.untilTimed = this.stride;
  }
}
