/** Lets one process at a time change a queue's archive. */
import { randomUUID } from "node:crypto";
import type { QueueConnection } from "../connection.ts";
import type { HeadView } from "../head-queries.ts";
import { HEAD_KEY } from "./keys.ts";
import { ASK_AGAIN } from "./turn-order.ts";

/** How long a turn lasts without a renewal, and so how long a crash holds up the other processes. */
const TURN_MS = 1_000;
const RENEWAL_INTERVAL_MS: number = TURN_MS / 3;
/** The longest that work keeps a turn, however slow the process is. */
const WORK_MS_MAX = 10_000;
/** An event loop that delays this many renewals in a row is slow, rather than briefly stalled. */
const LATE_RENEWALS = 3;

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
  private readonly pending = new Map<() => Promise<unknown>, PromiseWithResolvers<unknown>>();
  private isRunning = false;
  /** Twice the duration of the last turn's work. Work that takes longer may be stuck. */
  private allowedMs = 0;
  private renewsUntil = Number.POSITIVE_INFINITY;

  constructor(connection: QueueConnection) {
    this.connection = connection;
  }

  /**
   * Runs `work` during a turn. Calls with the same function share a run that has not started yet.
   * `work` must make a bounded number of moves, and must not wait for `run`.
   */
  run<Result>(work: () => Promise<Result>): Promise<Result> {
    const pending = this.pending.getOrInsertComputed(work, () => Promise.withResolvers());
    if (!this.isRunning) void this.runAll();
    return pending.promise as Promise<Result>;
  }

  private async runAll(): Promise<void> {
    this.isRunning = true;
    while (this.pending.size > 0) {
      const renewals = this.startRenewals();
      try {
        await this.acquire();
        await this.runSome();
      } catch (error) {
        for (const { reject } of this.pending.values()) reject(error);
        this.pending.clear();
      }
      clearInterval(renewals);
      this.renewsUntil = Number.POSITIVE_INFINITY;
      // Not awaited: the next request is ordered after it, and otherwise the turn expires.
      void this.request(0).catch(() => {});
    }
    this.isRunning = false;
  }

  /**
   * Repeats the request while this process waits or works, because its turn may begin before it
   * knows. No renewal waits for a reply, so a slow link needs no longer turn. A slow event loop does.
   */
  private startRenewals(): NodeJS.Timeout {
    const gaps: number[] = new Array(LATE_RENEWALS).fill(0);
    let renewedAt = performance.now();
    return setInterval(() => {
      const now = performance.now();
      gaps.shift();
      gaps.push(now - renewedAt);
      renewedAt = now;
      if (now > this.renewsUntil) return;
      const duration = Math.min(WORK_MS_MAX, Math.max(TURN_MS, Math.ceil(2 * Math.min(...gaps))));
      void this.request(duration).catch(() => {});
    }, RENEWAL_INTERVAL_MS).unref();
  }

  /** Each repetition follows the expiry of a turn, so this process is one place closer or slow. */
  private async acquire(): Promise<void> {
    const { connection, process } = this;
    const query = { view: "turn", process, dead: 0 } as const;
    const waitOf = (view: unknown): number => (view as HeadView | undefined)?.turnWait ?? 0;
    const isOver = (view: unknown): boolean => waitOf(view) <= 0;
    for (;;) {
      // A head without an archive answers `null`.
      if (!(await this.request(TURN_MS))) return;
      const view = await connection.keyspace.waitFor(HEAD_KEY, query, isOver, { interval: waitOf });
      if (waitOf(view) !== ASK_AGAIN) return;
    }
  }

  /** Starts no work after a quarter of a turn, since other processes may be waiting. */
  private async runSome(): Promise<void> {
    const since = performance.now();
    // The turn may have begun a renewal ago, and outlasts the last one.
    this.renewsUntil = since + Math.max(RENEWAL_INTERVAL_MS, this.allowedMs - TURN_MS);
    for (const [work, { resolve, reject }] of this.pending) {
      this.pending.delete(work);
      await work().then(resolve, reject);
      if (performance.now() - since > TURN_MS / 4) break;
    }
    this.allowedMs = Math.min(WORK_MS_MAX, 2 * (performance.now() - since));
  }

  private request(duration: number): Promise<number | null> {
    return this.connection.command({ type: "expire", turn: { process: this.process, duration } });
  }
}
