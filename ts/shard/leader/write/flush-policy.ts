/** Decides when a shard's open batches are proposed. The engine's `pacing.rs` has the rule. */
import type { NativeEngine } from "../../../replica/addon/engine-types.ts";
import type { InFlightEntries } from "./proposals.ts";

/** Changed keys at which an entry is always proposed, because its own cost no longer matters. */
const ENTRY_MUTATIONS_MAX = 512;
/** Changed keys between two readings of the clock. Reading it for each would slow commands. */
const MUTATIONS_PER_CLOCK_READ = 8;
/** Execution time between two questions to the engine about proposing early. */
const EARLY_CHECK_MS = 0.1;

type Pacing = Pick<NativeEngine, "mayPropose" | "shouldProposeEarly">;

/** Measures the unproposed work, and asks the engine about it as rarely as possible. */
export class FlushPolicy {
  /** The commands in the open batches, and those queued on keys since the last commit. */
  executed = 0;
  blocked = 0;
  /** When the clock was first read for the open batches in this tick, and their number at the last. */
  private timedSince: number | null = null;
  private timedMutations = 0;
  /** The execution time at which the engine was last asked about them. */
  private checkedMs = 0;
  private readonly engine: Pacing;
  private readonly group: number;
  private readonly inFlight: InFlightEntries;

  constructor(engine: Pacing, group: number, inFlight: InFlightEntries) {
    this.engine = engine;
    this.group = group;
    this.inFlight = inFlight;
  }

  /** Whether to propose `length` open batches before the turn ends. */
  isFull(length: number): boolean {
    if (length >= ENTRY_MUTATIONS_MAX) return true;
    if (length < this.timedMutations + MUTATIONS_PER_CLOCK_READ) return false;
    const now = performance.now();
    this.timedMutations = length;
    if (this.timedSince === null) [this.timedSince, this.checkedMs] = [now, 0];
    const executionMs = now - this.timedSince;
    if (executionMs < this.checkedMs + EARLY_CHECK_MS) return false;
    this.checkedMs = executionMs;
    // The engine no longer counts an applied entry, but its callers wait until this tick ends.
    if (length < this.inFlight.partCount) return false;
    const { engine, group } = this;
    return engine.shouldProposeEarly(group, this.executed, Math.floor(executionMs * 1000));
  }

  /** Whether to propose at the end of the turn, instead of in the engine's next round. */
  mayPropose(otherWrites = 0): boolean {
    // A hot key's queue counts only in part, or a few other commands would seem a full batch.
    const commands = otherWrites + this.executed + Math.min(this.blocked, this.executed);
    return this.engine.mayPropose(this.group, commands);
  }

  /** Stops the measurement of execution time, at the end of a turn or after a flush. */
  stopTiming(): void {
    this.timedSince = null;
  }

  /** Forgets the open batches. */
  restart(): void {
    this.timedMutations = this.executed = 0;
  }
}
