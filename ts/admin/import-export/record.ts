/** The record format of exports and imports: one JSON object per key. Field names are a format. */

import type { RaftKVError } from "../../base/errors.ts";
import { toPrintableJson } from "../../base/escape.ts";
import { nearestName } from "../../base/suggestions.ts";
import { checkNotTimestamp } from "../../base/validation.ts";
import { type Alarms, parseAlarms } from "../../shard/module/alarms.ts";
import { isAmount } from "../../shard/module/command.ts";
import { validateTimestamp } from "../../shard/module/expiry.ts";
import { invalidInput, parseJson, parseTime } from "../input.ts";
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

/** Parses a line. A `ttl` counts from `now`. @throws `INVALID_ARGUMENT`, `INVALID_OPTION`, `DATA_CORRUPTED` */
export function parseRecord(line: string, now: number): DataRecord {
  const fields = parseFields(line);
  // Most lines have no tags, and are complete as JSON.parse returns them.
  const hasTags = line.includes('"$') || line.includes("\\u0024");
  const key = hasTags ? fromExactJson(fields.key as Json) : fields.key;
  const value = hasTags ? fromExactJson(fields.value as Json) : fields.value;
  if (value === undefined)
    throw invalidInput("the value is undefined: write null, or omit the record");
  const size = fields.size ?? SIZE_DEFAULT;
  if (!isAmount(size)) throw invalidInput("size must be a number that is not negative");
  return { key, value, size, ends: parseExpiry(fields, now), alarms: parseAlarmTimes(fields) };
}

type Fields = Readonly<Record<string, Json | undefined>>;

function parseFields(line: string): Fields {
  const json = parseJson(line, (reason) => `invalid JSON (${reason}): ${remedyFor(line)}`);
  if (!isObject(json)) throw notAnObject(line);
  for (const name in json) checkFieldName(name);
  const missing = json.key === undefined ? "key" : json.value === undefined ? "value" : null;
  if (missing !== null) throw invalidInput(`the field ${missing} is missing: write ${EXAMPLE}`);
  return json;
}

/**
 * Rejects a line by its beginning if it cannot be a record, such as a whole file of JSON.
 *
 * @throws `INVALID_ARGUMENT`
 */
export function checkRecordStart(start: string): void {
  if (/^[^{]|\}\r+\{/.test(start)) throw notAnObject(start);
  const name = /^\{\s*"([^"\\]*)"/.exec(start)?.[1];
  if (name !== undefined) checkFieldName(name);
}

function checkFieldName(name: string): void {
  if (FIELDS.includes(name)) return;
  const near = nearestName(name, FIELDS);
  const hint = near === null ? `The fields are ${FIELDS.join(", ")}` : `Did you mean ${near}?`;
  throw invalidInput(`unknown field ${JSON.stringify(name.slice(0, 80))}. ${hint}`);
}

function notAnObject(line: string): RaftKVError {
  return invalidInput(`a record must be an object: ${remedyFor(line)}`);
}

/** Advice for a line that is not a JSON object. */
function remedyFor(line: string): string {
  if (line.includes("\0")) return "save the input as UTF-8, or as UTF-16 with a byte order mark";
  if (line.startsWith("[")) return "convert an array of records to lines with jq -c '.[]'";
  if (line.includes("\r")) return "end lines with LF or CRLF, not with CR alone";
  const number = /:\s*(NaN|-?Infinity)\s*[,}]/.exec(line)?.[1];
  if (number !== undefined) return `write ${number} as {"$number":"${number}"}`;
  return `write one record per line, such as ${EXAMPLE}`;
}

function isObject(json: unknown): json is Fields {
  return typeof json === "object" && json !== null && !Array.isArray(json);
}

function parseExpiry({ expiresAt = null, ttl = null }: Fields, now: number): number {
  if (ttl === null) return expiresAt === null ? 0 : parseTimeField("expiresAt", expiresAt);
  if (expiresAt !== null) throw invalidInput("give either expiresAt or ttl, not both");
  checkNotTimestamp("field ttl", ttl);
  if (typeof ttl === "number" && ttl > 0) return now + Math.ceil(ttl);
  throw invalidInput(
    "ttl must be a positive number of milliseconds: omit it for a key without a TTL",
  );
}

function parseAlarmTimes({ alarms = null }: Fields): Alarms | null {
  if (alarms === null) return null;
  if (!isObject(alarms)) throw invalidInput("alarms must be an object of names and times");
  const times = Object.entries(alarms).map(([name, time]) => [
    name,
    parseTimeField(`the alarm ${JSON.stringify(name.slice(0, 80))}`, time),
  ]);
  const parsed = parseAlarms(Object.fromEntries(times), null);
  if (typeof parsed === "string") throw invalidInput(parsed);
  return parsed;
}

function parseTimeField(field: string, json: Json | undefined): number {
  const time = typeof json === "string" ? parseTime(json) : json;
  if (validateTimestamp(time) === null) return Math.ceil(time as number);
  throw invalidInput(
    `${field} must be a time from the year 2000 on: write "2030-01-31T12:00:00Z" with a time ` +
      "zone, or milliseconds since 1970",
  );
}
