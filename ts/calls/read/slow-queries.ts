/** Keeps slow local queries from blocking the event loop. */
import { forgetAborted, onceAborted } from "../../base/flow/abort-signals.ts";
import { TurnBudget } from "../../base/flow/budget.ts";
import { BURST_MS_MAX, scheduler } from "../../base/flow/scheduler.ts";
import type { Replica } from "../../replica/host/replica.ts";
import { type CallSettings, type CallTarget, callError, totalTimeoutMs } from "../call.ts";
import { DrainRate } from "../load-shedding.ts";

/** Run time from which a query counts as slow. Queueing it costs a fraction of this. */
const SLOW_QUERY_MS = 0.05;
/** Slow local queries that may be queued. */
const SLOW_QUERIES_MAX = 100_000;

/** Dependencies on `Reads`. */
export interface SlowQueriesContext {
  /** Whether the group has members on other nodes. */
  isElsewhere(group: number): boolean;
  /** Whether the replica may answer the reads that have started so far. Never rejects. */
  isReadable(replica: Replica): Promise<boolean>;
  /** @throws `CLOSED` once the node is being closed */
  checkOpen(): void;
}

interface WaitQueue {
  readonly queries: Set<(isReadable: boolean) => void>;
  readonly drainRate: DrainRate;
  /** The number of stale reads, which need no quorum. */
  stale: number;
}

/** The settings for a query that has waited in this queue. */
export function waited(call: CallSettings): CallSettings {
  return { hasWaited: true, ...call };
}

/**
 * Once slow queries exhaust the turn's budget, queues further ones per group and runs them in time
 * slices. A blocked node would stop answering its peers and lose leadership.
 *
 * The wait does not count against a call's timeout, so a burst of any length is served, even if its
 * keys or the leadership move. Fast queries wait only behind slow ones.
 */
export class SlowQueries {
  /** The number of queued queries. */
  waiting = 0;
  private readonly context: SlowQueriesContext;
  private readonly queues = new Map<Replica, WaitQueue>();
  /** Milliseconds spent on slow queries in this turn, outside slices. */
  private readonly turnTime = new TurnBudget(BURST_MS_MAX);
  private isInSlice = false;

  constructor(context: SlowQueriesContext) {
    this.context = context;
  }

  /** Accounts for a completed query. Returns whether it was slow. */
  ran(startedAt: number): boolean {
    const took = performance.now() - startedAt;
    if (took < SLOW_QUERY_MS) return false;
    if (!this.isInSlice) this.turnTime.spend(took);
    return true;
  }

  /** Whether a query must queue. When the queue is full, queries run inline as backpressure. */
  holds(replica: Replica, call: CallSettings): boolean {
    if (!this.isTurnSpent() && !this.queues.has(replica)) return false;
    if (this.isInSlice || call.isOwn || this.waiting >= SLOW_QUERIES_MAX) return false;
    return this.context.isElsewhere(replica.group);
  }

  /** Whether a new query would wait longer than its timeout. */
  wouldTimeOut(replica: Replica, call: CallSettings): boolean {
    const queue = this.queues.get(replica);
    if (queue === undefined || call.hasWaited || !this.holds(replica, call)) return false;
    return queue.drainRate.estimateWaitMs(queue.queries.size) > totalTimeoutMs(call);
  }

  /**
   * Queues a query. The callback learns whether the replica is still readable, and must restart the
   * query if not.
   * @throws `ABORTED`, `CLOSED`
   */
  take<T>(
    replica: Replica,
    call: CallSettings,
    target: CallTarget,
    proceed: (isReadable: boolean) => T | Promise<T>,
  ): Promise<T> {
    const { signal } = call;
    if (signal?.aborted) return Promise.reject(callError("ABORTED", "not applied", target));
    const queue = this.queues.get(replica) ?? this.begin(replica);
    const stale = Number(call.consistency === "stale");
    return new Promise((resolve, reject) => {
      const leave = () => {
        queue.queries.delete(run);
        queue.stale -= stale;
        this.waiting--;
        if (signal !== undefined) forgetAborted(signal, abort);
      };
      const abort = () => {
        leave();
        reject(callError("ABORTED", "not applied", target));
      };
      const run = (isReadable: boolean) => {
        leave();
        try {
          this.context.checkOpen();
          resolve(proceed(isReadable));
        } catch (error) {
          reject(error);
        }
      };
      queue.queries.add(run);
      queue.stale += stale;
      this.waiting++;
      if (signal !== undefined) onceAborted(signal, abort);
    });
  }

  private begin(replica: Replica): WaitQueue {
    const queue: WaitQueue = { queries: new Set(), drainRate: new DrainRate(), stale: 0 };
    this.queues.set(replica, queue);
    void this.drain(replica, queue);
    return queue;
  }

  private async drain(replica: Replica, queue: WaitQueue): Promise<void> {
    const { queries, drainRate } = queue;
    do {
      const slice = await scheduler.nextSlice("localReads", 1 / this.queues.size);
      const isReadable =
        replica.canRead() ||
        (queue.stale < queries.size && (await this.context.isReadable(replica)));
      const runSome = () => {
        for (const run of queries) {
          drainRate.moved();
          run(isReadable);
          if (slice.isOver()) break;
        }
      };
      this.isInSlice = true;
      scheduler.serve(slice, runSome);
      this.isInSlice = false;
    } while (queries.size > 0);
    this.queues.delete(replica);
  }

  private isTurnSpent(): boolean {
    return this.turnTime.isExhausted;
  }
}
