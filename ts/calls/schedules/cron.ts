/**
 * Evaluates cron expressions with the daylight saving rules of classic cron. A fixed time of day
 * runs once: at the clock change if it is skipped, and at its first occurrence if it is repeated.
 * An expression with a wildcard in its time fields runs whenever the local clock matches.
 */

import { Cron } from "croner";

/** Returns the first run after `now`, or `null` if there is none. */
export function nextCronTime(expression: string, timeZone: string, now: number): number | null {
  const zone = timeZone === "UTC" || !hasFixedTimes(expression) ? undefined : ianaName(timeZone);
  if (zone === undefined) return nextMatch(new Cron(expression, { timezone: timeZone }), now);
  // croner applies these rules only to a single time of day, so match local times as if in UTC.
  const cron = new Cron(expression, { timezone: "UTC" });
  let local = nextMatch(cron, now + inZone(now, zone).offsetNanoseconds / 1e6);
  while (local !== null) {
    const instant = firstInstantAt(local, zone);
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

/** Temporal knows only IANA's names. Intl also accepts aliases such as "JST", and System V zones. */
function ianaName(timeZone: string): string | undefined {
  const name = new Intl.DateTimeFormat("en", { timeZone }).resolvedOptions().timeZone;
  return name.startsWith("SystemV/") ? undefined : name;
}

/** The first instant at which the local clock shows `local` or a later time. */
function firstInstantAt(local: number, timeZone: string): number {
  const wallClock = inZone(local, "UTC").toPlainDateTime();
  const earlier = wallClock.toZonedDateTime(timeZone, { disambiguation: "earlier" });
  const isSkipped = !earlier.toPlainDateTime().equals(wallClock);
  return ((isSkipped && earlier.getTimeZoneTransition("next")) || earlier).epochMilliseconds;
}

function inZone(instant: number, timeZone: string): Temporal.ZonedDateTime {
  return Temporal.Instant.fromEpochMilliseconds(instant).toZonedDateTimeISO(timeZone);
}
