/** Limits the unique checks that a node has in flight for one keyspace. */
import { Deadline } from "../../../base/flow/deadline.ts";

/** How long a command's check is repeated. It outlasts an election, but not the default timeout. */
export const CHECK_MS_MAX = 4_000;
/** The probes in flight, of which a check has one per shard. */
export const PROBES_MAX = 2_048;
/** The checks in flight, however many shards there are. */
const CHECKS_MIN = 16;

/**
 * Admits one round of a check at a time per slot, so that the checks of a burst do not time out
 * behind each other. Senders take turns, and the checks of one sender keep their order.
 */
export class CheckWindow {
  private readonly countShards: () => number;
  private inFlight = 0;
  private decidedAt = Number.NEGATIVE_INFINITY;
  /** The sender that was served last is the last entry. */
  private readonly waiting = new Map<unknown, Waiters>();
  /** Runs while checks wait and none is decided. */
  private readonly stall = new Deadline(CHECK_MS_MAX);

  constructor(countShards: () => number) {
    this.countShards = countShards;
  }

  /** Whether a check was decided recently, so that the shards are available. */
  get isMoving(): boolean {
    return performance.now() - this.decidedAt < CHECK_MS_MAX / 2;
  }

  /**
   * Takes a slot, which `leave` must return. Returns a promise if the check has to wait. That
   * resolves to `false`, without a slot, once no check has been decided for `CHECK_MS_MAX`.
   */
  enter(sender: unknown): Promise<boolean> | true {
    if (this.waiting.size === 0) {
      if (this.take()) return true;
      this.stall.renew();
    }
    const waiters = this.waiting.getOrInsertComputed(sender, () => ({ all: [], served: 0 }));
    return new Promise((resolve) => waiters.all.push(resolve));
  }

  leave(isDecided: boolean): void {
    const { waiting, stall } = this;
    this.inFlight--;
    if (isDecided) this.decidedAt = performance.now();
    if (waiting.size === 0) return;
    if (isDecided) stall.renew();
    else if (stall.isOver()) this.refuseAll();
    for (const [sender, waiters] of waiting) {
      if (!this.take()) return;
      waiters.all[waiters.served++]?.(true);
      if (2 * waiters.served >= waiters.all.length) {
        waiters.all.splice(0, waiters.served);
        waiters.served = 0;
      }
      waiting.delete(sender);
      if (waiters.all.length > 0) waiting.set(sender, waiters);
    }
  }

  private take(): boolean {
    if (this.inFlight >= CHECKS_MIN && this.inFlight * this.countShards() >= PROBES_MAX)
      return false;
    this.inFlight++;
    return true;
  }

  private refuseAll(): void {
    for (const { all, served } of this.waiting.values())
      for (const resolve of all.slice(served)) resolve(false);
    this.waiting.clear();
  }
}

/** One sender's waiting checks, which start at index `served`. */
interface Waiters {
  readonly all: ((isAdmitted: boolean) => void)[];
  served: number;
}
