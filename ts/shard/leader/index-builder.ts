/** Builds a shard's indexes through its log. */
import { pause } from "../../base/flow/deadline.ts";
import { type IndexSet, NO_INDEXES } from "../../base/indexes/definition.ts";
import { HASH_END } from "../../base/limits.ts";
import type { NativeShardInfo } from "../../replica/addon/engine-types.ts";

/** Delay after a step that was lost. */
const RETRY_MS = 20;

/** The engine's account of a shard's indexes. */
export type IndexState = Pick<NativeShardInfo, "indexedBelow" | "indexVersion" | "declaredIndexes">;

/** Dependencies of `IndexBuilder`. */
export interface IndexBuilderContext {
  isLeading(): boolean;
  state(): IndexState;
  /** Replicates a step for the declared indexes or for the key order, whatever its outcome. */
  step(declared: IndexSet | undefined): Promise<void>;
  failed(error: unknown): void;
}

/**
 * Proposes one step at a time while this node leads a shard whose indexes are incomplete, or older
 * than the directory's. The progress is replicated, so any later leader continues. A new shard needs
 * one step for the key order and one for all declared indexes.
 */
export class IndexBuilder {
  /** The keyspace's declared indexes, as far as this node knows. The shard may have later ones. */
  declared: IndexSet = NO_INDEXES;
  private readonly context: IndexBuilderContext;
  private isOrdered = false;
  private isRunning = false;
  private isClosed = false;

  constructor(context: IndexBuilderContext) {
    this.context = context;
  }

  /** Records that the shard's keyspace is ordered. */
  enable(): void {
    if (this.isOrdered) return;
    this.isOrdered = true;
    this.resume();
  }

  /** Records the keyspace's declared indexes. */
  declare(indexes: IndexSet): void {
    this.declared = indexes;
    this.resume();
  }

  /**
   * The hash below which a declared index is complete, or without a number the index in key order.
   * Returns `null` if the shard has dropped the index.
   */
  indexedBelow(index: number | undefined): number | null {
    const { indexedBelow, indexVersion, declaredIndexes } = this.context.state();
    if (index === undefined) return indexedBelow;
    const below = declaredIndexes.find(([number]) => number === index)?.[1];
    return below ?? (index > indexVersion ? 0 : null);
  }

  /** The version of the declared indexes in the shard's log. */
  get loggedVersion(): number {
    return this.context.state().indexVersion;
  }

  /** Call when this node starts leading. */
  resume(): void {
    if (this.isRunning || (!this.isOrdered && this.declared.version === 0)) return;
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
      let before = "";
      while (!this.isClosed && context.isLeading()) {
        const { indexedBelow, indexVersion, declaredIndexes } = context.state();
        const needsDeclared =
          indexVersion < this.declared.version ||
          declaredIndexes.some(([, below]) => below < HASH_END);
        if (!needsDeclared && (!this.isOrdered || indexedBelow === HASH_END)) return;
        const progress = [indexedBelow, indexVersion, declaredIndexes].join();
        const isLost = progress === before;
        before = isLost ? "" : progress;
        await (isLost ? pause(RETRY_MS) : context.step(needsDeclared ? this.declared : undefined));
      }
    } catch (error) {
      context.failed(error);
    } finally {
      this.isRunning = false;
    }
  }
}
