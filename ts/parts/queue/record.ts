/** The stored form of a job's data, settings and last failure. It is part of the data format. */
import { serialize } from "node:v8";
import { symbolProperty } from "../../base/codec/private-state.ts";
import { copyWithin, decodeValue, encodeValue, TOO_LARGE } from "../../base/codec/value.ts";
import { isPlainObject, optionError } from "../../base/validation.ts";
import { copyValue } from "../../node/core-api.ts";

/** A retry delay in milliseconds that is either constant or doubles with each failure. */
export interface Backoff {
  readonly type: "fixed" | "exponential";
  readonly delay: number;
}

/** Non-default options that are needed after the job has been added. */
export interface Settings {
  readonly id?: string;
  readonly attempts?: number;
  readonly backoff?: Backoff;
  readonly keepResult?: number;
  readonly keepId?: number;
  readonly timeout?: number;
}

/** A job's last failure. Field names are part of the data format. */
export interface Failure {
  readonly error: string;
  readonly stack?: string | undefined;
  /** The job's number of failures and the time, which tell whether this is still the last one. */
  readonly failures: number;
  readonly at: number;
  readonly startedAt?: number | undefined;
  /** A packed record. */
  readonly progress?: string | undefined;
}

/**
 * A job's stored data and settings. JSON-compatible data is stored as a string, which is cheaper
 * for commands than an object. Other data, such as dates, Maps and repeated references, is stored
 * unchanged, except in the head (`packing.ts`).
 */
export type JobRecord = string | RichRecord;

/** A decoded record. */
interface JobContent {
  readonly data?: unknown;
  readonly settings: Settings;
  /** See `stamp`. Absent from jobs that a release before 0.3.0 accepted. */
  readonly at?: number | undefined;
  /** See `withFailure`. */
  readonly failure?: Failure | undefined;
}

interface RichRecord extends JobContent {
  readonly bytes: number;
}

/** The maximum size of a job's data. */
export const JOB_BYTES_MAX: number = 1024 * 1024;
/** Data with more nested values than this is treated as not JSON-compatible. */
const JSON_PARTS_MAX = 10_000;
/** How long the id of a completed job is retained for deduplication, without `keepId`. */
export const DONE_MS = 3_600_000;
/** The levels of nesting that the queue's commands and values may add around a job's data. */
const WRAPPING_DEPTH = 12;

/** A record's size is measured in JSON or V8's format. The codec takes at most this much more. */
const ENCODING_RATIO_MAX = 8;

/** The settings of a job without options. Its record is a JSON array. */
export const NO_SETTINGS: Settings = {};

const RECORD_BYTES_MAX = { data: JOB_BYTES_MAX, result: JOB_BYTES_MAX, progress: 4_096 };
const KEY_ADVICE = {
  data: "put that key in the job",
  result: "return that key from the handler",
  progress: "report that key or a summary",
};

/** Encodes a job's data, result or progress. @throws `INVALID_OPTION` or `DATA_CLONE` */
export function toRecord(
  what: keyof typeof RECORD_BYTES_MAX,
  value: unknown,
  settings: Settings = NO_SETTINGS,
): JobRecord {
  const bytesMax = RECORD_BYTES_MAX[what];
  const record = encodeRecord(value, settings, bytesMax);
  if (record !== null && bytesOf(record) <= bytesMax) return record;
  throw optionError(
    `The job's ${what} is too large: the limit is ${bytesMax} bytes. Store it under a separate key, and ${KEY_ADVICE[what]}.`,
  );
}

/** Returns `null` for data that is far beyond `bytesMax`, without reading all of it. */
function encodeRecord(data: unknown, settings: Settings, bytesMax: number): JobRecord | null {
  const copiedMax = ENCODING_RATIO_MAX * bytesMax;
  try {
    const walk: JsonWalk = {
      parts: 0,
      charactersLeft: copiedMax,
      nested: undefined,
      hasRepeats: false,
    };
    if (data === undefined || isJson(data, walk)) {
      if (!walk.hasRepeats) return jsonOf(data, settings);
      const record = richRecordOf(data, settings, copiedMax);
      // Text that is mostly ASCII can take half the space as JSON.
      return record !== null && record.bytes <= bytesMax ? record : jsonOf(data, settings);
    }
  } catch {
    // The data is cyclic or unreadable. In the latter case copying it reports the error.
  }
  return richRecordOf(data, settings, copiedMax);
}

function richRecordOf(data: unknown, settings: Settings, bytesMax: number): RichRecord | null {
  if (typeof data === "string" && data.length > bytesMax) return null;
  const copy = copyWithMargin(data, bytesMax);
  return copy === TOO_LARGE ? null : { data: copy, settings, bytes: estimateBytes(copy) };
}

/** Copies data, and rejects it now if it could not be moved or delivered later. */
function copyWithMargin(data: unknown, bytesMax: number): unknown {
  let wrapped = data;
  for (let depth = 0; depth < WRAPPING_DEPTH; depth++) wrapped = [wrapped];
  try {
    wrapped = copyWithin(wrapped, bytesMax);
  } catch (error) {
    // Unless depth is the problem, this error names the path without the wrapping.
    copyWithin(data, bytesMax);
    throw error;
  }
  if (wrapped === TOO_LARGE) return wrapped;
  for (let depth = 0; depth < WRAPPING_DEPTH; depth++) [wrapped] = wrapped as [unknown];
  return wrapped;
}

function jsonOf(data: unknown, settings: Settings): string {
  const list = data === undefined ? [] : [data];
  if (settings === NO_SETTINGS) return JSON.stringify(list);
  return JSON.stringify(data === undefined ? { settings } : { data, settings });
}

/** Returns a record's approximate size. */
export function bytesOf(record: JobRecord): number {
  if (typeof record !== "string") return record.bytes;
  return isPacked(record)
    ? Number(record.slice(1, record.indexOf(" ")))
    : Buffer.byteLength(record);
}

/** Returns a record as a string: JSON, or `#`, its size, a space and its encoding in base64. */
export function packRecord(record: JobRecord): string {
  if (typeof record === "string") return record;
  return `#${record.bytes} ${Buffer.from(encodeValue(record)).toString("base64")}`;
}

/** The inverse of `packRecord`. */
export function unpackRecord(record: JobRecord): JobRecord {
  if (typeof record !== "string" || !isPacked(record)) return record;
  return decodeValue(Buffer.from(record.slice(record.indexOf(" ") + 1), "base64")) as RichRecord;
}

function isPacked(record: string): boolean {
  return record[0] === "#";
}

/** Adds a time to a record without decoding it. */
export function stamp(record: JobRecord, at: number): JobRecord {
  if (typeof record !== "string") return { ...record, at };
  if (record === "[]") return `{"settings":{},"at":${at}}`;
  return `${record.slice(0, -1)},${record[0] === "[" ? `${at}]` : `"at":${at}}`}`;
}

/**
 * Adds a failure to a record, in place of an earlier one. There it follows the job into the archive
 * and into backups.
 */
export function withFailure(stored: JobRecord, failure: Failure): JobRecord {
  const record = unpackRecord(stored);
  if (typeof record === "string") return JSON.stringify({ ...readRecord(record), failure });
  const size = (one?: Failure) => (one === undefined ? 0 : bytesOf(JSON.stringify(one)));
  return { ...record, failure, bytes: record.bytes - size(record.failure) + size(failure) };
}

/** Gives a job without a custom id its number as one, which is free again once it completes. */
export function withNumericId(stored: JobRecord, job: number): JobRecord {
  const record = unpackRecord(stored);
  const content = readRecord(record);
  const settings = { ...content.settings, id: String(job), keepId: 0 };
  return typeof record === "string"
    ? JSON.stringify({ ...content, settings })
    : { ...record, settings };
}

/** Replaces the random id of a new job, which its data cannot contain, with another. */
export function withGeneratedId(record: JobRecord, before: string, id: string): JobRecord {
  if (typeof record === "string") return record.replace(before, id);
  return { ...record, settings: { ...record.settings, id } };
}

/** Decodes a record. */
export function readRecord(stored: JobRecord): JobContent {
  const record = unpackRecord(stored);
  if (typeof record !== "string") return record;
  const parsed = JSON.parse(record);
  return Array.isArray(parsed) ? { data: parsed[0], settings: NO_SETTINGS, at: parsed[1] } : parsed;
}

/** Returns a job's custom id, if it has one. */
export function customIdOf(record: JobRecord): string | undefined {
  const hasSettings = typeof record !== "string" || record[0] !== "[";
  return hasSettings ? readRecord(record).settings.id : undefined;
}

/** Returns how long a job's id stays taken after it completes. Rarely decodes JSON. */
export function keepIdOf(record: JobRecord): number {
  const isDefault = typeof record === "string" && !isPacked(record) && !record.includes('"keepId"');
  return isDefault ? DONE_MS : (readRecord(record).settings.keepId ?? DONE_MS);
}

/** What `isJson` has visited. */
interface JsonWalk {
  parts: number;
  charactersLeft: number;
  /** The objects below the root. Flat data allocates no set. */
  nested: Set<object> | undefined;
  hasRepeats: boolean;
}

/** Whether a value survives a JSON round trip, apart from identity. */
function isJson(value: unknown, walk: JsonWalk): boolean {
  if (++walk.parts > JSON_PARTS_MAX) return false;
  switch (typeof value) {
    case "string":
      walk.charactersLeft -= value.length;
      return walk.charactersLeft >= 0;
    case "boolean":
      return true;
    case "number":
      return Number.isFinite(value) && !Object.is(value, -0);
    case "object":
      break;
    default:
      return false;
  }
  if (value === null) return true;
  if (walk.parts > 1 && !walk.hasRepeats) {
    walk.nested ??= new Set();
    walk.hasRepeats = walk.nested.size === walk.nested.add(value).size;
  }
  if (Array.isArray(value)) {
    for (const each of value) if (!isJson(each, walk)) return false;
    return true;
  }
  if (!isPlainObject(value) || typeof value.toJSON === "function") return false;
  // Throws for an instance with private state, which JSON would drop.
  if (typeof value.constructor === "function" && value.constructor.name !== "Object")
    copyValue(value);
  if (symbolProperty(value) !== undefined) return false;
  for (const name in value) if (!isJson(value[name], walk)) return false;
  return true;
}

function estimateBytes(data: unknown): number {
  try {
    return serialize(data).length;
  } catch {
    // V8 rejects a few storable values.
    return encodeValue(data).length;
  }
}
