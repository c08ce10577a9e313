/**
 * Per-key alarms: named times at which the module's `alarm` callback updates the value.
 *
 * A value with alarms is stored as a tag, the expiry time, the alarms, and then the encoded value.
 * The engine reads the first alarm's time from the key's expiry field (`ALARM` in `crates/state`).
 */
import { Reader, readValue, Writer, writeValue } from "../../base/codec/index.ts";
import { readByte } from "../../base/codec/reader.ts";
import { TAG } from "../../base/codec/tags.ts";
import { writeByte, writeBytes } from "../../base/codec/writer.ts";
import { Backoff } from "../../base/flow/backoff.ts";
import { describeValue } from "./describe.ts";
import { ALARM, validateTimestamp } from "./expiry.ts";

/** Alarms per key. */
const ALARMS_PER_KEY_MAX = 1_000;
/** Characters of an alarm's name. */
const ALARM_NAME_LENGTH_MAX = 255;

/** A scheduled call of the module's `alarm` callback. */
export interface Alarm {
  readonly name: string;
  /** When it is due, in milliseconds since 1970. */
  readonly at: number;
  /** The number of failed attempts. */
  readonly failures: number;
}

/** A key's alarms, earliest first. */
export type Alarms = readonly [Alarm, ...Alarm[]];

/** Alarms in the form of `context.alarms`. */
export type AlarmTimes = Record<string, number>;

/** A decoded value and the metadata stored with it. */
export interface StoredValue {
  readonly value: unknown;
  readonly alarms: Alarms | null;
  /**
   * Expiry time in Unix milliseconds; 0 means never. `null` if the value has no alarms, in which
   * case the expiry time is stored separately.
   */
  readonly ends: number | null;
}

const RETRY_BACKOFF = new Backoff(1_000, 3_600_000);

/** Computes the engine's expiry field: the first alarm (offset by `ALARM`) or an earlier expiry. */
export function encodeExpiryField(ends: number, alarms: Alarms | null): number {
  const first = alarms?.[0].at ?? Number.POSITIVE_INFINITY;
  return first < (ends || Number.POSITIVE_INFINITY) ? ALARM + Math.min(first, ALARM - 1) : ends;
}

/** The earlier of the first alarm and the expiry time; 0 means never. */
export function nextDueTime(ends: number, alarms: Alarms | null): number {
  return alarms === null ? ends : Math.min(alarms[0].at, ends || Number.POSITIVE_INFINITY);
}

/** Converts alarms to the form of `context.alarms`. */
export function alarmTimes(alarms: Alarms | null): AlarmTimes | undefined {
  if (alarms === null) return undefined;
  return Object.fromEntries(alarms.map(({ name, at }) => [name, at]));
}

/** Parses `context.alarms`. Returns `before` if nothing has changed, or a validation error. */
export function parseAlarms(given: unknown, before: Alarms | null): Alarms | null | string {
  if (given === undefined || given === null) return null;
  const isPlain = Object.prototype.toString.call(given) === "[object Object]";
  if (!isPlain) return `${ALLOWED}, not ${describeValue(given)}`;
  const alarms: Alarm[] = [];
  for (const [name, time] of Object.entries(given)) {
    if (time === undefined) continue;
    const fault = validateTimestamp(time);
    if (fault !== null) return `context.alarms.${name.slice(0, 80)} ${fault}`;
    if (name.length > ALARM_NAME_LENGTH_MAX) {
      return `the name of an alarm has ${name.length} characters, and ${ALARM_NAME_LENGTH_MAX} at most`;
    }
    const at = Math.ceil(time as number);
    // An unchanged alarm keeps its failure count.
    alarms.push(
      before?.find((it) => it.name === name && it.at === at) ?? { name, at, failures: 0 },
    );
  }
  if (alarms.length > ALARMS_PER_KEY_MAX) {
    return `a key has ${ALARMS_PER_KEY_MAX} alarms at most, and not ${alarms.length}`;
  }
  const isSame = alarms.length === before?.length && alarms.every((it) => before.includes(it));
  return isSame ? before : sortAlarms(alarms);
}

const ALLOWED =
  "context.alarms must be an object of names and times, such as { reminder: context.now + 60_000 }";

/** Returns the remaining alarms, or `null` if there are none. */
export function withoutAlarm(alarms: Alarms, alarm: Alarm): Alarms | null {
  return sortAlarms(alarms.filter((it) => it !== alarm));
}

/** Reschedules a failed alarm with exponential backoff. */
export function postponeAlarm(alarms: Alarms, alarm: Alarm, now: number): Alarms {
  const failures = alarm.failures + 1;
  const at = now + RETRY_BACKOFF.delayMs(alarm.failures);
  const others = alarms.filter((it) => it !== alarm);
  return sortAlarms([...others, { name: alarm.name, at, failures }]) as Alarms;
}

function sortAlarms(alarms: Alarm[]): Alarms | null {
  const [first, ...others] = alarms.sort((a, b) => a.at - b.at);
  return first === undefined ? null : [first, ...others];
}

const scratch = new Writer(256);

/** Prefixes an encoded value with its expiry time and alarms. */
export function withAlarms(encoded: Uint8Array, ends: number, alarms: Alarms): Uint8Array {
  const flat: (number | string)[] = [ends];
  for (const { name, at, failures } of alarms) flat.push(name, at, failures);
  scratch.reset();
  writeByte(scratch, TAG.alarms);
  writeValue(scratch, flat);
  writeBytes(scratch, encoded);
  return scratch.copy();
}

/** Strips the alarm prefix, if any, from a stored value. */
export function valueBytes(stored: Uint8Array): Uint8Array {
  if (stored[0] !== TAG.alarms) return stored;
  const reader = new Reader(stored, 1);
  readValue(reader);
  return stored.subarray(reader.at);
}

/** Decodes a stored value, ignoring its alarms. */
export function decodeStoredValue(stored: Uint8Array): unknown {
  return readStored(new Reader(stored)).value;
}

/** Reads a value that may have alarms. */
export function readStored(reader: Reader): StoredValue {
  if (reader.bytes[reader.at] !== TAG.alarms) {
    return { value: readValue(reader), alarms: null, ends: null };
  }
  readByte(reader);
  const [ends, ...flat] = readValue(reader) as [number, ...(string | number)[]];
  const alarms: Alarm[] = [];
  for (let at = 0; at < flat.length; at += 3) {
    const [name, time, failures] = flat.slice(at, at + 3) as [string, number, number];
    alarms.push({ name, at: time, failures });
  }
  return { value: readValue(reader), alarms: sortAlarms(alarms), ends };
}
