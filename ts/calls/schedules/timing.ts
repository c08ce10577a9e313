/** Validates schedule timings and computes run times. */
import { messageOf, RaftKVError } from "../../base/errors.ts";
import { checkNotTimestamp, checkOptions, invalidOption } from "../../base/validation.ts";
import { nextCronTime } from "./cron.ts";

/** Next cron occurrences, and validated time zones, cached per process. */
const CRON_CACHE_MAX = 1_024;

/** Options common to all timings. */
interface MissedRuns {
  /**
   * How to handle runs missed because of an outage, an overlong run or a crash. `"run"` (default)
   * makes up for all of them with one immediate run. `"skip"` waits for the next scheduled time.
   */
  readonly missed?: "run" | "skip";
}

/** A fixed interval in milliseconds. */
export interface EveryTiming extends MissedRuns {
  readonly every: number;
}

/**
 * A cron expression: optional seconds, then minute, hour, day, month and weekday. It uses the
 * shard's clock. When daylight saving time changes, an expression with `*` in a time field runs
 * whenever the local clock matches.
 */
export interface CronTiming extends MissedRuns {
  readonly cron: string;
  /** An IANA time zone such as "Europe/Berlin". Default: "UTC". */
  readonly timeZone?: string;
}

/** When a schedule is due. */
export type Timing = EveryTiming | CronTiming;

/** A hundred years. */
const EVERY_MS_MAX = 3_155_760_000_000;
const EVERY_MS_MIN = 10;

/** Memoized because both are slow, and thousands of schedules may be set or due in one second. */
const zones = new Map<string, boolean>();
const nextTimes = new Map<string, number | null>();

/** Validates a timing and applies defaults. @throws `INVALID_OPTION` */
export function checkTiming(timing: unknown): Timing {
  checkOptions(timing, ["every", "cron", "timeZone", "missed"], "option of a schedule");
  const { every, cron, timeZone, missed = "run" } = timing as EveryTiming & CronTiming;
  if (missed !== "run" && missed !== "skip") {
    throw invalidOption("missed", missed, '"run" or "skip"');
  }
  if ((every === undefined) === (cron === undefined)) {
    const message =
      "A schedule has either `every` or `cron`: { every: 60_000 }, { cron: '0 3 * * *' }.";
    throw new RaftKVError("INVALID_OPTION", message);
  }
  if (cron === undefined) {
    if (timeZone !== undefined)
      throw invalidOption("timeZone", timeZone, "omitted when every is set");
    checkNotTimestamp("option every", every);
    if (Number.isInteger(every) && every >= EVERY_MS_MIN && every <= EVERY_MS_MAX) {
      return { every, missed };
    }
    const allowed = `a whole number of milliseconds, at least ${EVERY_MS_MIN} and at most 100 years`;
    throw invalidOption("every", every, allowed);
  }
  if (typeof cron !== "string") throw invalidOption("cron", cron, "a string such as '0 3 * * *'");
  const checked = { cron, timeZone: timeZone ?? "UTC", missed };
  try {
    const { timeZone } = checked;
    memoize(zones, timeZone, () => Boolean(new Intl.DateTimeFormat("en", { timeZone })));
  } catch {
    throw invalidOption("timeZone", timeZone, 'the name of a time zone, such as "Europe/Berlin"');
  }
  try {
    nextTime(checked, 0, Date.now());
  } catch (cause) {
    const why = messageOf(cause);
    throw new RaftKVError("INVALID_OPTION", `invalid cron expression: ${why}`, { cause });
  }
  return checked;
}

/** Returns the first run time after `now`, or `null`. `due` is the previous run time. */
export function nextTime(timing: Timing, due: number, now: number): number | null {
  if ("every" in timing) {
    const { every } = timing;
    return due + Math.max(1, Math.floor((now - due) / every) + 1) * every;
  }
  const { cron, timeZone = "UTC" } = timing;
  const find = () => nextCronTime(cron, timeZone, now);
  // A one-off date can have milliseconds. An expression's result is constant within a second.
  if (cron.includes(":")) return find();
  return memoize(nextTimes, JSON.stringify([cron, timeZone, Math.floor(now / 1_000)]), find);
}

function memoize<T>(known: Map<string, T>, name: string, find: () => T): T {
  if (!known.has(name)) {
    if (known.size >= CRON_CACHE_MAX) known.clear();
    known.set(name, find());
  }
  return known.get(name) as T;
}
