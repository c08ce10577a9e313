/** The status of schedules, as reported to applications and operators. */
import { type ActiveRun, type EndedRun, isRemoved, type Schedule } from "./module.ts";
import type { Timing } from "./timing.ts";

/** The status of a run. Times are in ISO 8601. */
export interface RunStanding {
  /** The name of the node that owns the run. */
  readonly node: string;
  readonly token: number;
  /** The scheduled time. */
  readonly due: string;
  readonly begunAt: string;
}

/** The status of a finished run. */
export interface EndedRunStanding extends RunStanding {
  readonly endedAt: string;
  /** `"lost"` means that its process crashed, was partitioned or aborted it. */
  readonly outcome: EndedRun["outcome"];
  /** The error of a failed run. */
  readonly error?: string;
}

/** The status of a schedule. */
export interface ScheduleStanding {
  readonly name: string;
  readonly timing: Timing;
  /** The next scheduled time in ISO 8601, or `null` if there is none. */
  readonly next: string | null;
  /** The run in progress. */
  readonly running: RunStanding | null;
  /** The last finished run. */
  readonly last: EndedRunStanding | null;
}

/** Reads the schedules' status, sorted by name and omitting removed ones. */
export async function readScheduleStatuses(
  names: readonly string[],
  read: (name: string) => Promise<Schedule | undefined>,
): Promise<ScheduleStanding[]> {
  const sorted = [...names].sort();
  const schedules = await Promise.all(sorted.map(read));
  return schedules.flatMap((schedule, at) =>
    schedule === undefined || isRemoved(schedule)
      ? []
      : [scheduleStatus(sorted[at] as string, schedule)],
  );
}

function scheduleStatus(name: string, { timing, next, running, last }: Schedule): ScheduleStanding {
  return {
    name,
    timing,
    next: next === null ? null : iso(next),
    running: running && runStatus(running),
    last: last && {
      ...runStatus(last),
      endedAt: iso(last.endedAt),
      outcome: last.outcome,
      ...(last.error !== undefined && { error: last.error }),
    },
  };
}

function runStatus({ node, token, due, begunAt }: Omit<ActiveRun, "until">): RunStanding {
  return { node, token, due: iso(due), begunAt: iso(begunAt) };
}

function iso(time: number): string {
  return new Date(time).toISOString();
}
