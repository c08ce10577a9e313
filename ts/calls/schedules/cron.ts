/**
 * Evaluates cron expressions with the daylight saving rules of classic cron. A fixed time of day
 * runs once: at the clock change if it is skipped, and at its first occurrence if it is repeated.
 * An expression with a wildcard in its time fields runs whenever the local clock matches.
 */

import { Cron } from "croner";

const SECOND_MS = 1_000;
const DAY_MS = 86_400_000;

/** Formatters by time zone: they are slow to create. */
const offsetFormats = new Map<string, Intl.DateTimeFormat>();

/** Returns the first run after `now`, or `null` if there is none. */
export function nextCronTime(expression: string, timeZone: string, now: number): number | null {
  if (timeZone === "UTC" || !hasFixedTimes(expression)) {
    return nextMatch(new Cron(expression, { timezone: timeZone }), now);
  }
  // croner applies these rules only to a single time of day, so match local times as if in UTC.
  const cron = new Cron(expression, { timezone: "UTC" });
  let local = nextMatch(cron, now + offsetAt(now, timeZone));
  while (local !== null) {
    const instant = firstInstantAt(local, timeZone);
    if (instant > now) return instant;
    local = nextMatch(cron, local);
  }
  return null;
}

function nextMatch(cron: Cron, after: number): number | null {
  return cron.nextRun(new Date(after))?.getTime() ?? null;
}

function hasFixedTimes(expression: string): boolean {
  const fields = expression.trim().split(/\s+/);
  const timeFields = fields.slice(0, fields.length === 5 ? 2 : 3);
  return fields.length >= 5 && timeFields.every((field) => /^[\d,/-]+$/.test(field));
}

/** The first instant at which the local clock shows `local` or a later time. */
function firstInstantAt(local: number, timeZone: string): number {
  const hasReached = (instant: number) => instant + offsetAt(instant, timeZone) >= local;
  const candidates = [-DAY_MS, DAY_MS].map((shift) => local - offsetAt(local + shift, timeZone));
  let early = Math.min(...candidates);
  let late = Math.max(...candidates);
  if (hasReached(early)) return early;
  while (late - early > 1) {
    const middle = Math.floor((early + late) / 2);
    if (hasReached(middle)) late = middle;
    else early = middle;
  }
  return late;
}

/** Milliseconds by which the local clock is ahead of UTC. */
function offsetAt(instant: number, timeZone: string): number {
  let format = offsetFormats.get(timeZone);
  if (format === undefined) {
    format = new Intl.DateTimeFormat("en", { timeZone, timeZoneName: "longOffset" });
    offsetFormats.set(timeZone, format);
  }
  const [, sign, hours = 0, minutes = 0, seconds = 0] =
    /GMT(\D)(\d+):(\d+)(?::(\d+))?/.exec(format.format(instant)) ?? [];
  const offset = ((Number(hours) * 60 + Number(minutes)) * 60 + Number(seconds)) * SECOND_MS;
  return sign === "+" ? offset : -offset;
}
