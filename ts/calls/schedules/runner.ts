/** Runs one schedule in this process. */

import { RaftKVError } from "../../base/errors.ts";
import { forgetAborted, onceAborted } from "../../base/flow/abort-signals.ts";
import { onClockJump } from "../../base/flow/clock-jumps.ts";
import { pause, timerDelay } from "../../base/flow/deadline.ts";
import { LEASE_SAFE_RATIO } from "../../base/limits.ts";
import { describeThrown } from "../../shard/module/describe.ts";
import type { ActiveRun, ScheduleCommand, ScheduleResult } from "./module.ts";

/** The argument of a schedule's callback. */
export interface ScheduledRun {
  /** The schedule's name. */
  readonly name: string;
  /** The scheduled time of this run. */
  readonly due: Date;
  /**
   * A fencing token, greater than that of every earlier run. Pass it to the resources you modify
   * and have them reject lower tokens: a stalled process may resume after another has taken over.
   */
  readonly token: number;
  /** Aborted when the run's lease may be lost, or the schedule is closed in this process. */
  readonly signal: AbortSignal;
}

/** A schedule's callback. It may be async, and the next run waits for it. */
export type ScheduledWork = (run: ScheduledRun) => unknown;

/** The dependencies of a runner. */
export interface RunnerPorts {
  readonly name: string;
  readonly node: string;
  /** The lease duration of a run, in milliseconds. */
  readonly lease: number;
  command(command: ScheduleCommand): Promise<ScheduleResult>;
  /** Reports that the callback threw or rejected. */
  failed(error: unknown): void;
  /** See `Keyspace.delayClose`. */
  delayClose(options: { finish(): void; stop(): void }): () => void;
}

/** Renewals per lease period. */
const RENEWALS = 4;
/** The delay before retrying a failed command. */
const RETRY_MS = 500;
/** The longest polling interval, because another process may change the timing. */
const WAIT_MS_MAX = 60_000;
/** Error codes after which no further command can succeed. */
const TERMINAL_CODES: ReadonlySet<string> = new Set(["CLOSED", "NOT_ACTIVE", "NO_SUCH_KEYSPACE"]);

/** Competes for a schedule's runs, executes those it wins, and renews their leases. */
export class Runner {
  work: ScheduledWork;
  /** Resolves when the runner has stopped: it or its node closed, or the schedule was removed. */
  readonly done: Promise<void>;
  private readonly ports: RunnerPorts;
  private readonly closing = new AbortController();
  private wakeUp = new AbortController();
  private isNodeClosing = false;
  private isRemoved = false;

  /** Starts polling once the previous runner, `before`, has stopped. */
  constructor(ports: RunnerPorts, work: ScheduledWork, before: Runner | undefined) {
    this.ports = ports;
    this.work = work;
    this.done = this.run(before?.done).finally(onClockJump(() => this.wake()));
  }

  /** Whether the runner will start no more runs. */
  get isClosed(): boolean {
    return this.closing.signal.aborted || this.isNodeClosing || this.isRemoved;
  }

  /** Stops starting runs, aborts the current run's signal and waits for it to finish. */
  async close(): Promise<void> {
    this.closing.abort(
      new RaftKVError("CLOSED", `the schedule ${this.ports.name} was closed in this process`),
    );
    this.wakeUp.abort();
    await this.done;
  }

  /** Polls immediately, because the timing may have changed. */
  wake(): void {
    this.wakeUp.abort();
    this.wakeUp = new AbortController();
  }

  private async run(before: Promise<void> | undefined): Promise<void> {
    await before;
    // A schedule may be removed and recreated at once. Stop only after two consecutive polls miss
    // it with no `wake` in between.
    let missedUnder: AbortSignal | null = null;
    while (!this.isClosed) {
      const { signal } = this.wakeUp;
      const result = await this.poll();
      if (result === undefined || this.isClosed) return;
      this.isRemoved = result.isGone === true && missedUnder === this.wakeUp.signal;
      missedUnder = result.isGone ? signal : null;
      if (result.run !== null || this.isRemoved) continue;
      await pause(Math.min(result.wait ?? WAIT_MS_MAX, WAIT_MS_MAX), signal, true);
    }
  }

  /** Claims and executes a run, delaying the node's `close()`. Returns `undefined` on shutdown. */
  private async poll(): Promise<ScheduleResult | undefined> {
    const { name, node, lease, delayClose } = this.ports;
    const lost = new AbortController();
    let done: () => void;
    try {
      done = delayClose({
        finish: () => {
          this.isNodeClosing = true;
        },
        stop: () =>
          lost.abort(new RaftKVError("TIMEOUT", `the node is closing before ${name} has finished`)),
      });
    } catch {
      return undefined;
    }
    const requestedAt = performance.now();
    const result = await this.send({ type: "begin", node, lease });
    if (result?.run) await this.startRun(result.run, requestedAt, lost);
    done();
    return result;
  }

  /** Retries a command until it succeeds. Returns `undefined` if the node or runner closes. */
  private async send(command: ScheduleCommand): Promise<ScheduleResult | undefined> {
    for (;;) {
      try {
        return await this.ports.command(command);
      } catch (error) {
        if (isTerminal(error)) return undefined;
      }
      if (this.closing.signal.aborted) return undefined;
      await pause(RETRY_MS, this.closing.signal);
    }
  }

  /** Starts a claimed run if its lease is still valid and the runner is still open. */
  private async startRun(
    run: ActiveRun,
    firstRequestedAt: number,
    lost: AbortController,
  ): Promise<void> {
    const { token } = run;
    const { lease } = this.ports;
    let requestedAt = firstRequestedAt;
    // After such a late reply the lease may have expired, so renew it first.
    while (!this.isClosed && performance.now() - requestedAt > lease / 2) {
      requestedAt = performance.now();
      const result = await this.send({ type: "renew", token, lease });
      if (result === undefined || result.run === null) return;
    }
    if (this.isClosed) await this.send({ type: "renew", token, lease: 0 });
    else await this.execute(run, requestedAt + lease * LEASE_SAFE_RATIO, lost);
  }

  private async execute(
    { token, due }: ActiveRun,
    until: number,
    lost: AbortController,
  ): Promise<void> {
    const { name, failed } = this.ports;
    const over = new AbortController();
    const { signal } = lost;
    const closing = () => lost.abort(this.closing.signal.reason);
    onceAborted(this.closing.signal, closing);
    const holding = this.keepLease(token, until, over.signal, () => {
      const message = `run ${token} of ${name} lost its lease and may be taken over by another process`;
      if (!over.signal.aborted) lost.abort(new RaftKVError("TIMEOUT", message));
    });
    let isSignalUsed = false;
    const run = {
      name,
      due: new Date(due),
      token,
      get signal() {
        isSignalUsed = true;
        return signal;
      },
    };
    let error: string | null = null;
    try {
      await this.work(run);
    } catch (thrown) {
      error = describeThrown(thrown);
      failed(thrown);
    }
    over.abort();
    forgetAborted(this.closing.signal, closing);
    const isRefused = await holding;
    // A callback that may have stopped on its signal has not completed the run, and a failure
    // during shutdown is often not the callback's fault.
    const isLost = (isSignalUsed && signal.aborted) || (error !== null && this.isNodeClosing);
    // After a refused renewal, `end` records no outcome but frees the lease left by a removal.
    if (isRefused || !isLost || (await this.giveUp(token)))
      await this.send({ type: "end", token, error });
  }

  /**
   * Lets the lease of a closed runner's run expire at once, so that the next poll of any process
   * finds the run lost. Returns whether the renewal was refused.
   */
  private async giveUp(token: number): Promise<boolean> {
    if (!this.closing.signal.aborted) return false;
    return (await this.send({ type: "renew", token, lease: 1 }))?.run === null;
  }

  /**
   * Renews the lease until the run ends or a renewal is refused, and returns whether one was. An
   * overdue lease calls `abort` but may still be valid, and the callback may still be running.
   */
  private async keepLease(
    token: number,
    until: number,
    over: AbortSignal,
    abort: () => void,
  ): Promise<boolean> {
    const { command, lease } = this.ports;
    // Only the node keeps the process alive.
    const abortAt = (time: number) =>
      setTimeout(abort, timerDelay(time - performance.now())).unref();
    let overdue = abortAt(until);
    let result: ScheduleResult | null | undefined;
    while (result !== null && result?.run !== null) {
      await pause(lease / RENEWALS, over, true);
      if (over.aborted) break;
      const requestedAt = performance.now();
      const renewing = command({ type: "renew", token, lease }).catch((error) =>
        isTerminal(error) ? null : undefined,
      );
      const late = pause(lease * LEASE_SAFE_RATIO, over, true).then(() => undefined);
      result = await Promise.race([renewing, late]);
      if (!result?.run) continue;
      clearTimeout(overdue);
      overdue = abortAt(requestedAt + lease * LEASE_SAFE_RATIO);
    }
    clearTimeout(overdue);
    abort();
    return result?.run === null;
  }
}

function isTerminal(error: unknown): boolean {
  return error instanceof RaftKVError && TERMINAL_CODES.has(error.code);
}
