/** The public API for scheduled jobs. */

import { RaftKVError } from "../../base/errors.ts";
import { within } from "../../base/flow/deadline.ts";
import { invalidOption } from "../../base/validation.ts";
import { CLEANUP, guardArguments } from "../argument-guards.ts";
import type { Schedule, ScheduleCommand, ScheduleResult } from "./module.ts";
import { Runner, type RunnerPorts, type ScheduledWork } from "./runner.ts";
import { readScheduleStatuses, type ScheduleStanding } from "./status.ts";
import { checkTiming, type Timing } from "./timing.ts";

/** Access to the keyspace that stores the schedules. */
export interface SchedulesPorts extends Pick<RunnerPorts, "delayClose"> {
  /** The name of this process's node. */
  readonly node: string;
  readonly lease: number;
  command(name: string, command: ScheduleCommand): Promise<ScheduleResult>;
  query(name: string): Promise<Schedule | undefined>;
  names(): AsyncIterable<string>;
  /** Reports that a schedule's callback threw or rejected. */
  failed(name: string, error: unknown): void;
}

/** Bounds the wait for a run in `remove`, which the run itself may have called. */
const REMOVED_WAIT_MS = 1_000;

/**
 * Interval and cron jobs that run in one process at a time. Created by `openSchedules`. After
 * reactivating a node, call `openSchedules` and `run` again.
 */
export class Schedules {
  private readonly ports: SchedulesPorts;
  /** The latest runner of each schedule, until it stops. */
  private readonly runners = new Map<string, Runner>();
  /** The number of `close` calls, by which `run` detects a concurrent one. */
  private closed = 0;

  /** @internal Created by `openSchedules`. */
  constructor(ports: SchedulesPorts) {
    this.ports = ports;
  }

  /**
   * Declares a schedule and makes this process a candidate for its runs. Call it at startup in
   * every process that can do the work.
   *
   * @param name - The schedule's name.
   * @param timing - An interval or cron expression. The last one declared applies to all processes.
   * @param work - Called for each run that this process wins.
   * @throws `INVALID_OPTION` or `INVALID_KEY` if an argument is invalid, and the errors of
   *   `Keyspace.command`.
   * @example
   * ```ts
   * await schedules.run("cleanup", { cron: "0 3 * * *" }, ({ signal }) => cleanUp(signal));
   * ```
   */
  async run(name: string, timing: Timing, work: ScheduledWork): Promise<void> {
    if (typeof name !== "string") throw invalidOption("The name of a schedule", name, "a string");
    if (typeof work !== "function") throw invalidOption("The work", work, "a function");
    const { closed } = this;
    await this.ports.command(name, { type: "set", timing: checkTiming(timing) });
    if (closed !== this.closed) return;
    const before = this.runners.get(name);
    if (before !== undefined && !before.isClosed) {
      before.work = work;
      before.wake();
      return;
    }
    const { node, lease, command, failed, delayClose } = this.ports;
    const ports = {
      name,
      node,
      lease,
      delayClose,
      command: (request: ScheduleCommand) => command(name, request),
      failed: (error: unknown) => failed(name, error),
    };
    const runner = new Runner(ports, work, before);
    this.runners.set(name, runner);
    void runner.done.then(() => this.runners.get(name) === runner && this.runners.delete(name));
  }

  /**
   * Lists all schedules.
   *
   * @returns Their status, sorted by name.
   * @throws The errors of `Keyspace.query`.
   */
  async list(): Promise<ScheduleStanding[]> {
    const names: string[] = [];
    for await (const name of this.ports.names()) names.push(name);
    return readScheduleStatuses(names, this.ports.query);
  }

  /**
   * Removes a schedule for all processes. The signal of a run in progress is aborted.
   *
   * A run can remove its own schedule. If the name is registered again, the new schedule waits
   * until that run finishes or its lease expires.
   *
   * @param name - The schedule's name.
   * @throws The errors of `Keyspace.command`.
   */
  async remove(name: string): Promise<void> {
    await this.ports.command(name, { type: "remove" });
    const runner = this.runners.get(name);
    if (runner !== undefined) await within(runner.close(), REMOVED_WAIT_MS, undefined);
  }

  /**
   * Stops running schedules in this process; other processes continue. Aborts the signals of runs
   * in progress and waits for them to finish. A run that has read its signal counts as lost.
   */
  async close(): Promise<void> {
    // As an event handler it receives arbitrary arguments, so only a schedule name is rejected.
    if (this.runners.has(arguments[0]) && this.runners.size > 1) {
      const message = "schedules.close() stops all schedules. To remove one, call remove(name).";
      throw new RaftKVError("INVALID_OPTION", message, { outcome: "not applied" });
    }
    this.closed++;
    await Promise.all([...this.runners.values()].map((runner) => runner.close()));
  }
}

guardArguments(Schedules, "schedules", {
  run: { takes: "name, timing, work", remedy: "Pass timeZone and missed in the timing." },
  list: "",
  remove: { takes: "name", isHandler: true },
  close: CLEANUP,
});
