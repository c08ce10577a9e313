/** How schedules stand, as programs and operators see it. */
import { type BegunRun, type EndedRun, isRemoved, type Schedule } from "./module.ts";
import type { Timing } from "./timing.ts";

/** A run, with its times in ISO 8601. */
export interface RunStanding {
  /** The name of the node whose process has it. */
  readonly node: string;
  readonly token: number;
  /** The time that it is for. */
  readonly due: string;
  readonly begunAt: string;
}

/** A run that is over. */
export interface EndedRunStanding extends RunStanding {
  readonly endedAt: string;
  /** "lost": its process died, or was cut off. */
  readonly outcome: EndedRun["outcome"];
  /** Why it failed. */
  readonly error?: string;
}

/** How a schedule stands. */
export interface ScheduleStanding {
  readonly name: string;
  readonly timing: Timing;
  /** When it is due, in ISO 8601; `null`: never again. */
  readonly next: string | null;
  /** The run that goes on. */
  readonly running: RunStanding | null;
  /** The one before. */
  readonly last: EndedRunStanding | null;
}

/** How these schedules stand, by name; without those that are gone by now. */
export async function standings(
  names: readonly string[],
  read: (name: string) => Promise<Schedule | undefined>,
): Promise<ScheduleStanding[]> {
  const sorted = [...names].sort();
  const schedules = await Promise.all(sorted.map(read));
  return schedules.flatMap((schedule, at) =>
    schedule === undefined || isRemoved(schedule) ? [] : [standing(sorted[at] as string, schedule)],
  );
}

function standing(name: string, { timing, next, running, last }: Schedule): ScheduleStanding {
  return {
    ...{ name, timing },
    next: next === null ? null : iso(next),
    running: running && run(running),
    last: last && {
      ...run(last),
      endedAt: iso(last.endedAt),
      outcome: last.outcome,
      ...(last.error !== undefined && { error: last.error }),
    },
  };
}

function run({ node, token, due, begunAt }: Omit<BegunRun, "until">): RunStanding {
  return { node, token, due: iso(due), begunAt: iso(begunAt) };
}

function iso(time: number): string {
  return new Date(time).toISOString();
}
