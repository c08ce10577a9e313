/**
 * The strict reader of text, numbers and dates that HTTP, the CLI and import share. JavaScript's
 * own readers replace bytes, round numbers and guess dates, which can merge different keys.
 */
import { RaftKVError } from "../base/errors.ts";
import type { Json } from "./types.ts";

/** What a lenient decoder, such as that of `process.argv`, leaves of invalid bytes. */
export const REPLACEMENT_CHARACTER = "\ufffd";

const UTF_8 = new TextDecoder("utf-8", { fatal: true });

/** A double preserves every number with up to 15 digits and an exponent of up to two. */
const MAYBE_INEXACT = /(?:^|[:,[])\s*-?(?:[\d.]{16}|[\d.]+[eE][-+]?\d{3})/;
/** The digits with which programs print a double. */
const DOUBLE_DIGITS = 17;
/** Below this, the last of those digits is too small to be part of an ID or an amount of money. */
const MEASUREMENT_END = 1e9;

const ISO_TIME =
  /^((?:\d{4}|[+-]\d{6})-\d\d-\d\d)[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?) ?(?:Z|UTC|GMT|([+-]\d\d)(?::?(\d\d))?)$/i;
/** As in HTTP, email and `String(date)`. */
const TIME_WITH_MONTH_NAME =
  /^(?:[a-z]{3},? )?(\d\d? [a-z]{3,9}|[a-z]{3,9} \d\d?),? ([1-9]\d{3}) \d\d:\d\d(?::\d\d)? (?:GMT|UTC|(?:GMT)?[+-]\d{4})(?: \(.*\))?$/i;

/** Decodes UTF-8, without a byte order mark. `subject` names the input in the error. @throws `INVALID_ARGUMENT` */
export function decodeText(bytes: Buffer, subject: string): string {
  try {
    return UTF_8.decode(bytes);
  } catch (cause) {
    throw invalidInput(`${subject} is not UTF-8: convert it to plain UTF-8 text`, cause);
  }
}

/** Parses a request's URL, whose characters Node.js gives as bytes. @throws `INVALID_ARGUMENT` */
export function parseRequestUrl(target: string): URL {
  const toByte = (_: string, hex: string) => String.fromCharCode(Number.parseInt(hex, 16));
  const decode = (bytes: string) => decodeText(Buffer.from(bytes, "latin1"), "the decoded URL");
  decode(target.replace(/%([\da-f]{2})/gi, toByte));
  return new URL(decode(target), "http://admin");
}

/**
 * Parses JSON, which may follow a byte order mark.
 *
 * @param explain - Words the error for invalid syntax, given the parser's reason.
 * @throws `INVALID_ARGUMENT`, also for a number that would be altered.
 */
export function parseJson(input: string, explain: (reason: string) => string): Json {
  const text = input.startsWith("\ufeff") ? input.slice(1) : input;
  let json: Json;
  try {
    json = JSON.parse(text) as Json;
  } catch (cause) {
    throw invalidInput(explain((cause as Error).message), cause);
  }
  if (MAYBE_INEXACT.test(text)) checkNumbers(text);
  return json;
}

function checkNumbers(json: string): void {
  // Escapes go first: one pattern for whole strings would overflow the stack on a long one.
  const tokens = json.replace(/\\./g, "__").matchAll(/"[^"]*"|(-?\d[\d.eE+-]*)/g);
  for (const { 1: text, index } of tokens) {
    if (text === undefined || isPreserved(text)) continue;
    const [shown, number] = [text.slice(0, 80), Number(text)];
    const problem = Number.isFinite(number) ? `would be rounded to ${number}` : "is too large";
    let remedy = `a quoted string, as "${shown}"`;
    if (/^-?\d+$/.test(text)) remedy = `{"$bigint":"${shown}"}, or ${remedy}`;
    else if (Number.isFinite(number)) remedy = `fewer digits, or ${remedy}`;
    else remedy = `{"$number":"Infinity"}, or ${remedy}`;
    throw invalidInput(
      `at character ${index + 1}, the number ${shown} ${problem}: write ${remedy}`,
    );
  }
}

/** Whether a JSON number is a way to write the double that it parses to. */
function isPreserved(text: string): boolean {
  const number = Number(text);
  if (String(number) === text) return true;
  if (!Number.isFinite(number)) return false;
  if (/^-?\d+$/.test(text)) return BigInt(number) === BigInt(text);
  const digits = significantDigits(text);
  if (number === 0) return digits === "";
  // Some JSON libraries do not print the nearest last digit.
  const isMeasurement = Math.abs(number) < MEASUREMENT_END || /e/i.test(text);
  if (isMeasurement && digits.length <= DOUBLE_DIGITS) return true;
  const spellings = [String(number), number.toPrecision(Math.min(digits.length, 100))];
  return spellings.map(significantDigits).includes(digits);
}

function significantDigits(number: string): string {
  return /[1-9](?:\d*[1-9])?/.exec(number.replace(/\.|e.*/gi, ""))?.[0] ?? "";
}

/**
 * Parses a date with a time and a time zone into Unix milliseconds. Returns `undefined` if the day
 * does not exist, or if the result would depend on the machine or on the order of day and month.
 */
export function parseTime(text: string): number | undefined {
  const [, date, clock, hours = "+00", minutes = "00"] = ISO_TIME.exec(text) ?? [];
  if (date !== undefined) {
    return ifDayExists(`${date}T00:00Z`, date.slice(-2), `${date}T${clock}${hours}:${minutes}`);
  }
  const [, day, year] = TIME_WITH_MONTH_NAME.exec(text) ?? [];
  return day === undefined
    ? undefined
    : ifDayExists(`${day} ${year} UTC`, day.replace(/\D/g, ""), text);
}

/** `Date.parse` rolls February 30 over into March. */
function ifDayExists(midnight: string, day: string, time: string): number | undefined {
  const parsed = Date.parse(time);
  const exists = new Date(midnight).getUTCDate() === Number(day);
  return exists && !Number.isNaN(parsed) ? parsed : undefined;
}

/** The error for input that is refused before it has any effect. */
export function invalidInput(message: string, cause?: unknown): RaftKVError {
  const details = { outcome: "not applied", ...(cause !== undefined && { cause }) } as const;
  return new RaftKVError("INVALID_ARGUMENT", message, details);
}

/** Returns an argument that must be a non-empty string. @throws `INVALID_ARGUMENT` */
export function requireString(name: string, value: unknown): string {
  if (typeof value === "string" && value !== "") return value;
  throw invalidInput(`${name} must be a non-empty string`);
}
