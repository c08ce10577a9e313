/** Reads the time to which a restore returns. */
import { isDate } from "node:util/types";
import { describeInput } from "../../base/validation.ts";
import { invalidInput, parseTime } from "../input.ts";

const UNIT_MS: Readonly<Record<string, number>> = { s: 1e3, m: 6e4, h: 36e5, d: 864e5 };
const AGO = /^(\d+(?:\.\d+)?) ?(s|secs?|seconds?|m|mins?|minutes?|h|hrs?|hours?|d|days?) ago$/i;
const WITHOUT_ZONE = /^\d{4}-\d\d-\d\d[T ]\d\d:\d\d(?::\d\d(?:\.\d+)?)?$/i;
/** As Unix milliseconds this is in 1973, and as seconds it is beyond the year 5000. */
const SECONDS_END = 1e11;
const FORMS =
  'Write a date, a time and a time zone, as "2026-11-25 14:30 +01:00" or "2026-11-25T13:30Z", or an age, as "10 minutes ago"';

/** Converts a `Date`, Unix milliseconds or text to Unix milliseconds. @throws `INVALID_ARGUMENT` */
export function readRestoreTime(given: unknown): number {
  if (typeof given === "string") return readText(given.trim().replace(/\s+/g, " "));
  const time = isDate(given) ? given.getTime() : given;
  if (typeof time !== "number" || Number.isNaN(new Date(time).getTime()))
    throw invalidInput(
      `time must be a valid Date, Unix milliseconds or text, not ${describeInput(given)}`,
    );
  if (typeof given === "number" && time < SECONDS_END)
    throw invalidInput(
      `the time ${time} is too early for Unix milliseconds: multiply seconds by 1000`,
    );
  return time;
}

function readText(text: string): number {
  if (/^now$/i.test(text)) return Date.now();
  if (/^(?:\d{10}|\d{13})$/.test(text) && text.startsWith("1")) return Number(text.padEnd(13, "0"));
  const [, amount, unit = ""] = AGO.exec(text) ?? [];
  const unitMs = UNIT_MS[unit.charAt(0).toLowerCase()];
  if (unitMs !== undefined) return Math.max(0, Date.now() - Number(amount) * unitMs);
  const time = parseTime(text);
  if (time !== undefined) return time;
  const problem = `the time ${describeInput(text)}`;
  if (!WITHOUT_ZONE.test(text) || parseTime(`${text}Z`) === undefined)
    throw invalidInput(`${problem} is incomplete, ambiguous or does not exist. ${FORMS}`);
  const local = /GMT([+-]\d{4})/.exec(new Date(text.replace(" ", "T")).toString())?.[1];
  throw invalidInput(
    `${problem} has no time zone. Write "${text} UTC", or "${text} ${local}" for this machine's zone`,
  );
}
