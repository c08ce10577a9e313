/** The schedule module and its stored state. Field names are part of the data format. */
import type { ValuePerKey } from "../../shard/module/module.ts";
import { nextTime, type Timing } from "./timing.ts";

/** A run in progress. Times are Unix milliseconds. */
export interface ActiveRun {
  readonly token: number;
  /** The name of the node that owns the run. */
  readonly node: string;
  /** The scheduled time. */
  readonly due: number;
  readonly begunAt: number;
  /** When the lease expires unless it is renewed. */
  readonly until: number;
}

/** A finished run. */
export interface EndedRun extends Omit<ActiveRun, "until"> {
  readonly endedAt: number;
  /** `"lost"` means that its process crashed, was partitioned or aborted it. */
  readonly outcome: "done" | "failed" | "lost";
  /** The error of a failed run. */
  readonly error?: string;
}

/** A schedule's stored state. */
export interface Schedule {
  readonly timing: Timing;
  /** The next scheduled time, or `null` if there is none. */
  readonly next: number | null;
  /** The last fencing token issued. */
  readonly token: number;
  readonly running: ActiveRun | null;
  readonly last: EndedRun | null;
  /** The lease of a run from before a removal. It cannot be renewed, and it blocks new runs. */
  readonly former?: Pick<ActiveRun, "token" | "until">;
}

/** Commands on a schedule. */
export type ScheduleCommand =
  /** Creates the schedule or changes its timing. */
  | { readonly type: "set"; readonly timing: Timing }
  /** Claims a run if one is due. */
  | { readonly type: "begin"; readonly node: string; readonly lease: number }
  /** Extends a run's lease. A lease of 0 returns a run that has not started. */
  | { readonly type: "renew"; readonly token: number; readonly lease: number }
  /** Finishes a run. */
  | { readonly type: "end"; readonly token: number; readonly error: string | null }
  | { readonly type: "remove" };

const COMMAND_TYPES: Readonly<Record<ScheduleCommand["type"], true>> = {
  set: true,
  begin: true,
  renew: true,
  end: true,
  remove: true,
};

/** The result of a schedule command. */
export interface ScheduleResult {
  /** The run that the caller owns, if any. */
  readonly run: ActiveRun | null;
  /** Milliseconds until the caller should try again, or `null` if no run is scheduled. */
  readonly wait: number | null;
  /** Set by `begin` if the schedule does not exist. */
  readonly isGone?: true;
}

/** A run that is overdue by more than this counts as missed. */
const LATE_MS = 5_000;
/** How often a process asks whether a restore has finished. */
const RESTORE_POLL_MS = 500;

/**
 * The tombstone that carries a removed schedule's `former` lease. It looks like a schedule
 * that is never due, with a timing that any `set` replaces.
 */
const REMOVED = { timing: { every: 0 }, next: null, running: null, last: null } as const;

/** Whether the schedule is a tombstone. */
export function isRemoved({ timing }: Schedule): boolean {
  return "every" in timing && timing.every === REMOVED.timing.every;
}

/**
 * The schedule module. One process owns a run while it renews the lease, and each run has a greater
 * fencing token than the last. A schedule removed during a run keeps that lease, so runs cannot
 * overlap if it is recreated.
 */
export const scheduleModule: ValuePerKey<
  Schedule,
  string,
  ScheduleCommand,
  ScheduleResult,
  null,
  Schedule
> = {
  kind: "schedules",
  builtInVersion: 1,
  command: (schedule, _size, _name, command, { now }) => {
    if (!Object.hasOwn(COMMAND_TYPES, command.type)) {
      throw new Error('unknown command: use {"type":"remove"} or the methods of openSchedules()');
    }
    const next = applyCommand(schedule && withoutFormer(schedule, command, now), command, now);
    const run = next?.running ?? null;
    const isOwn =
      command.type === "renew"
        ? run?.token === command.token
        : command.type === "begin" && next?.token !== schedule?.token;
    const result = {
      run: isOwn ? run : null,
      wait: next === undefined ? null : pollDelay(next, now),
    };
    const isGone = command.type === "begin" && next === undefined;
    return [isGone ? { ...result, isGone } : result, 1, next, 1];
  },
  query: (schedule) => [schedule, 1],
  whileRestoring: () => ({
    ...scheduleModule,
    command: (schedule, size, name, command, context) =>
      command.type === "begin" && schedule !== undefined
        ? [{ run: null, wait: RESTORE_POLL_MS }, 1, schedule, size]
        : scheduleModule.command(schedule, size, name, command, context),
  }),
  // The running application's timing and runs are newer than any backup. A schedule that it has only
  // declared takes the saved state, so that a run missed during the outage is made up.
  resolveRestoreConflict: ({ timing, running, last, former }, saved) => {
    const hasRun = running !== null || last !== null || former !== undefined;
    return hasRun || JSON.stringify(timing) !== JSON.stringify(saved.timing) ? "current" : "saved";
  },
};

function applyCommand(
  schedule: Schedule | undefined,
  command: ScheduleCommand,
  now: number,
): Schedule | undefined {
  if (command.type === "set") return withTiming(schedule, command.timing, now);
  if (schedule === undefined) return undefined;
  if (command.type === "remove") return removeSchedule(schedule, now);
  if (command.type === "begin") return beginRun(withoutLost(schedule, now), command, now);
  const { running } = schedule;
  if (running?.token !== command.token) return schedule;
  if (command.type === "renew") {
    if (command.lease === 0) return { ...schedule, running: null, next: running.due };
    return { ...schedule, running: { ...running, until: now + command.lease } };
  }
  const { error } = command;
  return endRun(schedule, running, now, error === null ? "done" : "failed", error);
}

function removeSchedule({ token, running, former }: Schedule, now: number): Schedule | undefined {
  const lease = running ?? former;
  if (lease === undefined || lease.until <= now) return undefined;
  return { ...REMOVED, token, former: { token: lease.token, until: lease.until } };
}

/** Drops the `former` lease if it has expired or the command ends its run. */
function withoutFormer(
  schedule: Schedule,
  command: ScheduleCommand,
  now: number,
): Schedule | undefined {
  const { former, ...rest } = schedule;
  if (former === undefined) return schedule;
  const ends = command.type === "end" || (command.type === "renew" && command.lease === 0);
  if (former.until > now && !(ends && command.token === former.token)) return schedule;
  return isRemoved(schedule) ? undefined : rest;
}

function withTiming(schedule: Schedule | undefined, timing: Timing, now: number): Schedule {
  if (JSON.stringify(schedule?.timing) === JSON.stringify(timing)) return schedule as Schedule;
  // Starting from the clock keeps tokens rising when a schedule is recreated.
  const { token = now, running = null, last = null } = schedule ?? {};
  return { ...schedule, timing, next: nextTime(timing, now, now), token, running, last };
}

function beginRun(
  schedule: Schedule,
  { node, lease }: { readonly node: string; readonly lease: number },
  now: number,
): Schedule {
  const { timing, next: first, running, former } = schedule;
  if (running !== null || former !== undefined || first === null || first > now) return schedule;
  const isSkipped = timing.missed === "skip" && now - first > LATE_MS;
  const due = isSkipped ? nextTime(timing, first, now - LATE_MS - 1) : first;
  if (due === null || due > now) return { ...schedule, next: due };
  const next = nextTime(timing, due, now);
  // The clock keeps tokens rising when a restore has rewound the stored one.
  const token = Math.max(schedule.token + 1, Math.floor(now));
  const run = { token, node, due, begunAt: now, until: now + lease };
  return { ...schedule, next, token, running: run };
}

/** Records a run whose lease has expired as lost, and treats it as missed. */
function withoutLost(schedule: Schedule, now: number): Schedule {
  const { timing, running } = schedule;
  if (running === null || running.until > now) return schedule;
  const lost = endRun(schedule, running, now, "lost", null);
  return timing.missed === "skip" ? lost : { ...lost, next: running.due };
}

function endRun(
  schedule: Schedule,
  { until: _, ...run }: ActiveRun,
  endedAt: number,
  outcome: EndedRun["outcome"],
  error: string | null,
): Schedule {
  const last = { ...run, endedAt, outcome, ...(error !== null && { error }) };
  return { ...schedule, running: null, last };
}

/**
 * Returns the delay until the next chance to claim a run. During a run that is the earlier of its
 * lease expiry (the owner may crash) and the next scheduled time (the owner may finish and close).
 */
function pollDelay({ next, running, former }: Schedule, now: number): number | null {
  const at = (running ?? former)?.until ?? next;
  if (at === null) return null;
  return Math.max(0, (next !== null && next > now ? Math.min(at, next) : at) - now);
}
