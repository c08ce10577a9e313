/** Lets one process at a time change a queue's archive. */
import { randomUUID } from "node:crypto";
import type { QueueConnection } from "../connection.ts";
import type { HeadView } from "../head-queries.ts";
import { HEAD_KEY } from "./keys.ts";
import { ASK_AGAIN } from "./turn-order.ts";

/** The bounds of a turn's duration, for which a crash holds up the other processes' moves. */
const TURN_MS_MIN = 1_000;
const TURN_MS_MAX = 10_000;

interface Pending {
  readonly result: Promise<unknown>;
  readonly resolve: (result: unknown) => void;
  readonly reject: (error: unknown) => void;
}

/**
 * Runs this process's work on the archive in call order, during turns that the head grants in
 * request order. No move therefore loses a race, and no caller starves.
 *
 * Turns provide only progress. A move is still rejected if its version is outdated, which happens
 * after a turn has expired.
 */
export class ArchiveLock {
  private readonly connection: QueueConnection;
  private readonly process = randomUUID();
  private readonly pending = new Map<() => Promise<unknown>, Pending>();
  private isRunning = false;
  /** Adapts to this process's speed, so that a slow one loses only a few turns. */
  private duration = TURN_MS_MIN;

  constructor(connection: QueueConnection) {
    this.connection = connection;
  }

  /**
   * Runs `work` during a turn. Calls with the same function share a run that has not started yet.
   * `work` must make a bounded number of moves, and must not wait for `run`.
   */
  run<Result>(work: () => Promise<Result>): Promise<Result> {
    const pending = this.pending.get(work) ?? newPending();
    this.pending.set(work, pending);
    if (!this.isRunning) void this.runAll();
    return pending.result as Promise<Result>;
  }

  private async runAll(): Promise<void> {
    this.isRunning = true;
    while (this.pending.size > 0) {
      try {
        await this.acquire();
        await this.runSome();
      } catch (error) {
        for (const { reject } of this.pending.values()) reject(error);
        this.pending.clear();
      }
      // Not awaited: the next request is ordered after it, and otherwise the turn expires.
      void this.request(0).catch(() => {});
    }
    this.isRunning = false;
  }

  /** Each repetition follows the expiry of a turn, so this process is one place closer or slow. */
  private async acquire(): Promise<void> {
    const { connection, process } = this;
    const query = { view: "turn", process, dead: 0 } as const;
    const waitOf = (view: unknown): number => (view as HeadView | undefined)?.turnWait ?? 0;
    const isOver = (view: unknown): boolean => waitOf(view) <= 0;
    for (;;) {
      // A head without an archive answers `null`.
      if (!(await this.request(this.duration))) return;
      const view = await connection.keyspace.waitFor(HEAD_KEY, query, isOver, { interval: waitOf });
      if (waitOf(view) !== ASK_AGAIN) return;
      this.allowFor(this.duration);
    }
  }

  /** Starts no work after the first quarter of the turn, so that it can finish in time. */
  private async runSome(): Promise<void> {
    const since = performance.now();
    for (const [work, { resolve, reject }] of this.pending) {
      this.pending.delete(work);
      await work().then(resolve, reject);
      if (performance.now() - since > TURN_MS_MIN / 4) break;
    }
    this.allowFor(performance.now() - since);
  }

  private allowFor(milliseconds: number): void {
    this.duration = Math.min(TURN_MS_MAX, Math.max(TURN_MS_MIN, Math.ceil(2 * milliseconds)));
  }

  private request(duration: number): Promise<number | null> {
    return this.connection.command({ type: "expire", turn: { process: this.process, duration } });
  }
}

function newPending(): Pending {
  let settle!: Omit<Pending, "result">;
  const result = new Promise((resolve, reject) => {
    settle = { resolve, reject };
  });
  return { result, ...settle };
}
