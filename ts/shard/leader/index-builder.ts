/** Builds a shard's ordered index through its log. */
import { pause } from "../../base/flow/deadline.ts";
import { HASH_END } from "../../base/limits.ts";

/** Delay after a step that was lost. */
const RETRY_MS = 20;

/** Dependencies of `IndexBuilder`. */
export interface IndexBuilderContext {
  isLeading(): boolean;
  /** The hash below which the engine has indexed all keys. */
  indexedBelow(): number;
  /** Replicates one step, whatever its outcome. */
  step(): Promise<void>;
  failed(error: unknown): void;
}

/**
 * Proposes one step at a time while this node leads an ordered shard whose index is incomplete.
 * The progress is replicated, so any later leader continues. A new shard needs a single step.
 */
export class IndexBuilder {
  private readonly context: IndexBuilderContext;
  private isWanted = false;
  private isRunning = false;
  private isClosed = false;

  constructor(context: IndexBuilderContext) {
    this.context = context;
  }

  /** Records that the shard's keyspace is ordered. */
  enable(): void {
    if (this.isWanted) return;
    this.isWanted = true;
    this.resume();
  }

  /** Call when this node starts leading. */
  resume(): void {
    if (!this.isWanted || this.isRunning) return;
    this.isRunning = true;
    // The caller may be in the middle of applying an entry.
    queueMicrotask(() => void this.run());
  }

  /** Stops all use of the engine. */
  close(): void {
    this.isClosed = true;
  }

  private async run(): Promise<void> {
    const { context } = this;
    try {
      let before = -1;
      while (!this.isClosed && context.isLeading()) {
        const indexedBelow = context.indexedBelow();
        if (indexedBelow === HASH_END) return;
        const isLost = indexedBelow === before;
        before = isLost ? -1 : indexedBelow;
        await (isLost ? pause(RETRY_MS) : context.step());
      }
    } catch (error) {
      context.failed(error);
    } finally {
      this.isRunning = false;
    }
  }
}
