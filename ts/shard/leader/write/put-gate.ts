/** Decides when a shard's engine may apply puts. docs/internals/puts.md has the design. */
import type { NativeEngine } from "../../../replica/addon/engine-types.ts";

/** A pause ends after one whole interval in which nothing has needed it. */
export const PUT_PAUSE_MS = 100;

/** Writes and insertions are counted over about this many of the latest writes. */
const WRITES_COUNTED_MAX = 1_024;
/** Fewer insertions than this pause nothing. */
const INSERTIONS_MIN = 16;

/** The dependencies of `PutGate`. */
export interface PutGateContext {
  readonly engine: Pick<NativeEngine, "allowPuts" | "isEnding">;
  readonly group: number;
  /** Whether this node leads, the module has puts, and the host need not see each write. */
  isEligible(): boolean;
  /** Whether a transaction or a bulk operation is unfinished. */
  isBusy(): boolean;
  /** Proposes an empty entry, and calls back once it is applied. */
  barrier(onApplied: () => void): void;
}

/**
 * Allows puts while the host can do without seeing them. Transactions and bulk operations rely on
 * being the only writer, so they pause puts and wait for those that the engine has taken. A command
 * that a put has made run again pauses them too, so that it cannot starve. During a pause, the host
 * executes puts like other commands.
 */
export class PutGate {
  isOpen = false;
  private readonly context: PutGateContext;
  /** Whether the engine may have taken puts that this host has not seen applied. */
  private mayHavePuts = false;
  /** The index of the last entry of puts that it has seen. */
  private seen = 0;
  /** The callbacks that wait for a barrier, or `null` if none is in flight. */
  private waiting: (() => void)[] | null = null;
  /** Runs during a pause. */
  private timer: NodeJS.Timeout | undefined;
  private wasNeeded = false;
  private writes = 0;
  private insertions = 0;

  constructor(context: PutGateContext) {
    this.context = context;
  }

  /** Tells the engine the current permission. Call it whenever eligibility may have changed. */
  update(): void {
    const { engine, group, isEligible, isBusy } = this.context;
    const wasOpen = this.isOpen;
    const mayOpen = this.timer === undefined && isEligible();
    if (mayOpen && isBusy()) {
      this.pause();
      return;
    }
    this.isOpen = mayOpen;
    this.mayHavePuts ||= this.isOpen;
    // An open gate is repeated, because the engine forgets it when it reopens a group by itself.
    if ((this.isOpen || wasOpen) && !engine.isEnding) engine.allowPuts(group, this.isOpen);
  }

  /** Reports a write through the host, which opens the gate if it may be open. */
  hostWrote(): void {
    if (!this.isOpen && this.timer === undefined) this.update();
  }

  /** Reports that the host has processed the entry of puts at this index. */
  applied(index: number): void {
    this.seen = index;
  }

  /** Counts puts that the engine has logged, or batches of the host. */
  countWrites(count: number): void {
    this.writes += count;
    if (this.writes < WRITES_COUNTED_MAX) return;
    this.insertions *= WRITES_COUNTED_MAX / 2 / this.writes;
    this.writes = WRITES_COUNTED_MAX / 2;
  }

  /**
   * Counts a write that inserts a unique term. As a put, it is logged in vain before the host gets it,
   * and so counts twice. Puts pause from about half of the calls on, until below a third.
   */
  countInsertion(): void {
    this.insertions++;
    if (this.insertions >= INSERTIONS_MIN && 3 * this.insertions > this.writes) this.pause();
  }

  /** Starts or prolongs a pause. */
  pause(): void {
    this.wasNeeded = true;
    if (this.timer !== undefined || !(this.mayHavePuts || this.context.isEligible())) return;
    this.timer = setInterval(() => this.check(), PUT_PAUSE_MS).unref();
    this.update();
  }

  /**
   * Pauses puts. Returns whether the host has seen them all. If not, it proposes an entry, and calls
   * `then` once that is applied.
   */
  excludes(then?: () => void): boolean {
    const { engine, group, barrier } = this.context;
    this.pause();
    if (this.waiting === null) {
      this.mayHavePuts &&= engine.allowPuts(group, false) > this.seen;
      if (!this.mayHavePuts) return true;
      const waiting: (() => void)[] = [];
      this.waiting = waiting;
      barrier(() => {
        this.mayHavePuts = false;
        this.waiting = null;
        for (const callback of waiting) callback();
      });
    }
    if (then !== undefined) this.waiting?.push(then);
    return false;
  }

  /** Forgets the barrier after proposals may have been lost. */
  reset(): void {
    this.waiting = null;
    this.update();
  }

  /** Stops the timer when the replica closes. */
  close(): void {
    clearInterval(this.timer);
    this.timer = undefined;
  }

  private check(): void {
    const { wasNeeded } = this;
    this.wasNeeded = false;
    if (wasNeeded || this.waiting !== null || this.context.isBusy()) return;
    this.close();
    this.update();
  }
}
