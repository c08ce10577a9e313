/** The record format of exports and imports: one JSON object per key. Field names are a format. */

import { RaftKVError } from "../../base/errors.ts";
import { toPrintableJson } from "../../base/escape.ts";
import { nearestName } from "../../base/suggestions.ts";
import { type Alarms, parseAlarms } from "../../shard/module/alarms.ts";
import { isAmount } from "../../shard/module/command.ts";
import { validateTimestamp } from "../../shard/module/expiry.ts";
import type { Json } from "../types.ts";
import { fromExactJson, toExactJson } from "./exact-json.ts";

/** A key with everything that is stored for it. */
export interface DataRecord {
  readonly key: unknown;
  readonly value: unknown;
  /** Expiry time in Unix milliseconds; 0 means never. */
  readonly ends: number;
  readonly alarms: Alarms | null;
  readonly size: number;
}

/** The size of a record that states none. The store gives it to every key. */
export const SIZE_DEFAULT = 1;

const FIELDS = ["key", "value", "expiresAt", "ttl", "alarms", "size"];
const EXAMPLE = '{"key":"name","value":"Ada"}';

/** ISO 8601 with a time zone. Without one, the time would depend on the importing machine. */
const ISO_TIME =
  /^((?:\d{4}|\+\d{6})-\d\d-\d\d)[T ]\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z|[+-]\d\d:?\d\d)$/;

/** Formats a record as one line, without the line break. */
export function formatRecord({ key, value, ends, alarms, size }: DataRecord): string {
  return toPrintableJson({
    key: toExactJson(key),
    value: toExactJson(value),
    expiresAt: ends === 0 ? undefined : formatTime(ends),
    alarms: alarms
      ? Object.fromEntries(alarms.map(({ name, at }) => [name, formatTime(at)]))
      : undefined,
    size: size === SIZE_DEFAULT ? undefined : size,
  });
}

function formatTime(time: number): string {
  return new Date(time).toISOString();
}

/** Parses a line. A `ttl` counts from `now`. @throws `INVALID_ARGUMENT`, `DATA_CORRUPTED` */
export function parseRecord(line: string, now: number): DataRecord {
  const fields = parseFields(line);
  checkNumbers(line);
  // Most lines have no tags, and are complete as JSON.parse returns them.
  const hasTags = line.includes('"$') || line.includes("\\u0024");
  const key = hasTags ? fromExactJson(fields.key as Json) : fields.key;
  const value = hasTags ? fromExactJson(fields.value as Json) : fields.value;
  if (value === undefined) throw invalid("the value is undefined: write null, or omit the record");
  const size = fields.size ?? SIZE_DEFAULT;
  if (!isAmount(size)) throw invalid("size must be a number that is not negative");
  return { key, value, size, ends: parseExpiry(fields, now), alarms: parseAlarmTimes(fields) };
}

type Fields = Readonly<Record<string, Json | undefined>>;

function parseFields(line: string): Fields {
  let json: unknown;
  try {
    json = JSON.parse(line);
  } catch (error) {
    throw invalid(`invalid JSON (${(error as Error).message}): ${remedyFor(line)}`);
  }
  if (!isObject(json)) throw invalid(`a record must be an object: ${remedyFor(line)}`);
  for (const name in json) {
    if (FIELDS.includes(name)) continue;
    const near = nearestName(name, FIELDS);
    const hint = near === null ? `The fields are ${FIELDS.join(", ")}` : `Did you mean ${near}?`;
    throw invalid(`unknown field ${JSON.stringify(name.slice(0, 80))}. ${hint}`);
  }
  const missing = json.key === undefined ? "key" : json.value === undefined ? "value" : null;
  if (missing !== null) throw invalid(`the field ${missing} is missing: write ${EXAMPLE}`);
  return json;
}

/** Advice for a line that is not a JSON object. */
function remedyFor(line: string): string {
  if (line.startsWith("[")) return "convert an array of records to lines with jq -c '.[]'";
  if (line.includes("\r")) return "end lines with LF or CRLF, not with CR alone";
  const number = /:\s*(NaN|-?Infinity)\s*[,}]/.exec(line)?.[1];
  if (number !== undefined) return `write ${number} as {"$number":"${number}"}`;
  return `write one record per line, such as ${EXAMPLE}`;
}

function isObject(json: unknown): json is Fields {
  return typeof json === "object" && json !== null && !Array.isArray(json);
}

/** Rejects numbers that JSON.parse silently alters, such as 64-bit IDs. */
function checkNumbers(line: string): void {
  if (!/[:,[]\s*-?(?:\d{16}|[\d.]+[eE]\+?\d{3})/.test(line)) return;
  // Escapes go first: one pattern for whole strings would overflow the stack on a long one.
  const outsideStrings = line.replace(/\\./g, "").replace(/"[^"]*"/g, "");
  for (const [text] of outsideStrings.matchAll(/\d[\d.eE+-]*/g)) {
    const number = Number(text);
    const isInteger = /^\d+$/.test(text);
    if (Number.isFinite(number)) {
      if (!isInteger || String(number) === text || BigInt(number) === BigInt(text)) continue;
    }
    const shown = text.slice(0, 80);
    const remedy = isInteger ? `"${shown}" or {"$bigint":"${shown}"}` : "a string";
    throw invalid(`the number ${shown} is too large to be stored exactly: write it as ${remedy}`);
  }
}

function parseExpiry({ expiresAt = null, ttl = null }: Fields, now: number): number {
  if (ttl === null) return expiresAt === null ? 0 : parseTime("expiresAt", expiresAt);
  if (expiresAt !== null) throw invalid("give either expiresAt or ttl, not both");
  if (typeof ttl === "number" && ttl > 0) return now + Math.ceil(ttl);
  throw invalid("ttl must be a positive number of milliseconds: omit it for a key without a TTL");
}

function parseAlarmTimes({ alarms = null }: Fields): Alarms | null {
  if (alarms === null) return null;
  if (!isObject(alarms)) throw invalid("alarms must be an object of names and times");
  const times = Object.entries(alarms).map(([name, time]) => [
    name,
    parseTime(`the alarm ${JSON.stringify(name.slice(0, 80))}`, time),
  ]);
  const parsed = parseAlarms(Object.fromEntries(times), null);
  if (typeof parsed === "string") throw invalid(parsed);
  return parsed;
}

function parseTime(field: string, json: Json | undefined): number {
  const time = typeof json === "string" ? parseIsoTime(json) : json;
  if (validateTimestamp(time) === null) return Math.ceil(time as number);
  throw invalid(
    `${field} must be a time from the year 2000 on: write "2030-01-31T12:00:00Z" with a time ` +
      "zone, or milliseconds since 1970",
  );
}

function parseIsoTime(text: string): number | undefined {
  const day = ISO_TIME.exec(text)?.[1];
  if (day === undefined) return undefined;
  // Date.parse rolls February 30 over into March.
  const exists = new Date(`${day}T00:00Z`).getUTCDate() === Number(day.slice(-2));
  return exists ? Date.parse(text) : undefined;
}

function invalid(message: string): RaftKVError {
  return new RaftKVError("INVALID_ARGUMENT", message);
}
