/** The schedule summary of `status` and the dashboard. */
import { ENDED, within } from "../../base/flow/deadline.ts";
import { ADMIN_CALL_MS } from "../../base/limits.ts";
import { type EndedRun, isRemoved, type Schedule } from "../../calls/schedules/module.ts";
import { isSchedule } from "../operations/schedules.ts";
import type { ScheduleReads } from "../ports.ts";
import type { SchedulesView, ScheduleView } from "../types.ts";

/** Schedules read for the overview. */
export const SCHEDULES_READ_MAX = 500;
/** Schedules listed in the overview. */
export const SCHEDULES_SHOWN_MAX = 10;
/** Grace period before a scheduled run is overdue. Allows for clock skew and startup. */
const SCHEDULE_LATE_MS_MAX = 10_000;

interface StoredSchedule {
  readonly keyspace: string;
  readonly name: string;
  readonly schedule: Schedule;
}

/**
 * Summarises the schedules of all keyspaces. It needs no leader, so it stays fast after quorum
 * loss. Run errors are omitted because they may contain application data.
 */
export async function schedulesView(reads: ScheduleReads): Promise<SchedulesView> {
  const unreadable = new Set<string>();
  /** Marks the keyspace as unreadable if the read fails or times out. */
  const tryRead = async <T>(keyspace: string, read: Promise<T>): Promise<T | undefined> => {
    const outcome = await within(read, ADMIN_CALL_MS, undefined).catch(() => ENDED);
    if (outcome !== ENDED) return outcome as T;
    unreadable.add(keyspace);
    return undefined;
  };
  const counted = await Promise.all(
    reads.keyspaces().map(async (keyspace) => {
      const some = await tryRead(keyspace, reads.keys(keyspace, SCHEDULES_READ_MAX));
      return { keyspace, total: some?.total ?? 0, keys: some?.keys ?? [] };
    }),
  );
  const places = counted.flatMap(({ keyspace, keys }) => keys.map((key) => ({ keyspace, key })));
  const found = await Promise.all(
    places
      .slice(0, SCHEDULES_READ_MAX)
      .map(async ({ keyspace, key }): Promise<StoredSchedule[]> => {
        const schedule = await tryRead(keyspace, reads.value(keyspace, key));
        return isSchedule(schedule) ? [{ keyspace, name: String(key), schedule }] : [];
      }),
  );
  const now = reads.now();
  const all = found.flat();
  const views = all.filter(({ schedule }) => !isRemoved(schedule)).map((one) => viewOf(one, now));
  const removed = all.length - views.length;
  return {
    at: iso(now),
    total: counted.reduce((sum, { total }) => sum + total, 0) - removed,
    lookedAt: views.length,
    inTrouble: views.filter(({ trouble }) => trouble !== null).length,
    shown: views.sort(compare).slice(0, SCHEDULES_SHOWN_MAX),
    unreadable: [...unreadable],
  };
}

function viewOf({ keyspace, name, schedule }: StoredSchedule, now: number): ScheduleView {
  const { next, running, last } = schedule;
  return {
    keyspace,
    name,
    next: next === null ? null : iso(next),
    runsAt: running?.node ?? null,
    last: last && lastView(last),
    trouble: troubleOf(schedule, now),
  };
}

function lastView({ node, begunAt, endedAt, outcome }: EndedRun): ScheduleView["last"] {
  return { node, begunAt: iso(begunAt), endedAt: iso(endedAt), outcome };
}

function troubleOf(
  { next, running, last, former }: Schedule,
  now: number,
): ScheduleView["trouble"] {
  const late = now - SCHEDULE_LATE_MS_MAX;
  // A schedule whose current run overlaps its next due time is not overdue.
  if (running === null && next !== null && Math.max(next, former?.until ?? 0) < late)
    return "overdue";
  // The lease has expired, but no process has taken over and recorded the loss yet.
  if (running !== null && running.until < late) return "lost";
  return last === null || last.outcome === "done" ? null : last.outcome;
}

function compare(a: ScheduleView, b: ScheduleView): number {
  return (
    Number(a.trouble === null) - Number(b.trouble === null) ||
    order(a.next ?? "never", b.next ?? "never") ||
    order(a.keyspace, b.keyspace) ||
    order(a.name, b.name)
  );
}

/** Lexicographic order: ISO 8601 times sort chronologically, and before "never". */
function order(a: string, b: string): number {
  if (a === b) return 0;
  return a < b ? -1 : 1;
}

function iso(time: number): string {
  return new Date(time).toISOString();
}
