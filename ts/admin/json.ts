/**
 * Keys, arguments and values as JSON. What JSON has no form for stands in an object with a single
 * name that begins with `$`: `{"$bigint":"12"}`, `{"$bytes":"AQID"}` (base64), `{"$date":"2026-..."}`,
 * `{"$map":[[key,value],...]}`, `{"$set":[...]}`, `{"$number":"NaN"}`, `{"$undefined":true}`; an object
 * that would be taken for one of these is `{"$object":[[name,value],...]}`. What has a class of its
 * own, and what contains itself, is shown and cannot be read back: `{"$shown":"..."}`. So it is with
 * objects that are met again, and with arrays that have holes, once there is too much of them.
 */
import { kindOf, objectKind } from "../codec/kind.ts";
import { RaftKVError } from "../errors.ts";
import { VALUE_NESTING_MAX } from "../limits.ts";
import type { Json } from "./types.ts";

/** Characters, about, that are written of one value for what it does not store: repeats and holes. */
const UNSTORED_CHARACTERS_MAX = 16 * 1024 * 1024;
/** What a part is taken to need beside its texts and its indentation. */
const PART_CHARACTERS = 8;
/** Objects within objects. Repeats lead deeper than any value is stored, and the stack has an end. */
const NESTING_MAX = 2 * VALUE_NESTING_MAX;
const WITHIN_ITSELF = "a part that contains itself";

/** What the marks take, for who wrote something else. */
const FORMS = new Map([
  ["$bigint", '{"$bigint":"12"}'],
  ["$bytes", '{"$bytes":"AQID"} in base64'],
  ["$date", '{"$date":"2026-11-25T00:00:00Z"} in ISO 8601'],
  ["$number", '{"$number":"NaN"}, or with "Infinity", "-Infinity" or "-0"'],
  ["$set", '{"$set":[value,...]}'],
  ["$map", '{"$map":[[key,value],...]}'],
  ["$object", '{"$object":[[name,value],...]}'],
]);

/** How far the writing of one value has come. */
interface Writing {
  readonly above: Set<object>;
  readonly met: Set<object>;
  /** What is left of `UNSTORED_CHARACTERS_MAX`. */
  room: number;
}

/** A value as JSON. */
export function toJson(value: unknown): Json {
  return written(value, { above: new Set(), met: new Set(), room: UNSTORED_CHARACTERS_MAX });
}

/** The value that JSON stands for. @throws `INVALID_ARGUMENT` */
export function fromJson(json: Json | undefined): unknown {
  return read(json, new Set());
}

function read(json: Json | undefined, above: Set<object>): unknown {
  if (typeof json !== "object" || json === null) return json;
  if (above.has(json))
    throw wrong("what contains itself is no JSON: give a copy without the cycle");
  if (above.size >= NESTING_MAX) {
    throw wrong(`the JSON is nested too deep: a value has ${VALUE_NESTING_MAX} levels at most`);
  }
  above.add(json);
  const value = readParts(json, (part) => read(part, above));
  above.delete(json);
  return value;
}

function readParts(json: object, readPart: (part: Json) => unknown): unknown {
  if (Array.isArray(json)) return json.map(readPart);
  const kind = objectKind(json);
  if (kind !== "plain") {
    const form = FORMS.get(`$${kind}`) ?? "plain objects, arrays and texts";
    throw wrong(`${kindOf(json)} is no JSON: write ${form}`);
  }
  const entries = Object.entries(json) as [string, Json][];
  const [only] = entries;
  if (entries.length === 1 && only?.[0].startsWith("$")) return marked(only[0], only[1], readPart);
  return Object.fromEntries(entries.map(([name, part]) => [name, readPart(part)]));
}

function written(value: unknown, writing: Writing): Json {
  switch (typeof value) {
    case "string":
    case "boolean":
      return value;
    case "number":
      if (Number.isFinite(value) && !Object.is(value, -0)) return value;
      return { $number: Object.is(value, -0) ? "-0" : String(value) };
    case "bigint":
      return { $bigint: String(value) };
    case "undefined":
      return { $undefined: true };
    case "object":
      return value === null ? null : writtenObject(value, writing);
    default:
      return { $shown: kindOf(value) };
  }
}

function writtenObject(value: object, writing: Writing): Json {
  const { above, met } = writing;
  if (above.has(value)) return { $shown: WITHIN_ITSELF };
  const isRepeat = met.has(value);
  if (isRepeat && (writing.room <= 0 || above.size >= NESTING_MAX)) {
    return { $shown: "a part that is written above" };
  }
  const partCharacters = PART_CHARACTERS + above.size;
  if (Array.isArray(value) && value.includes(undefined)) {
    const needed = Math.max(0, value.length - Object.keys(value).length) * partCharacters;
    if (needed > Math.max(0, writing.room)) {
      return { $shown: `an array of length ${value.length} with holes` };
    }
    writing.room -= needed;
  }
  met.add(value);
  above.add(value);
  const json = writtenParts(value, (part) => {
    if (isRepeat) writing.room -= partCharacters + charactersOf(part, above);
    return written(part, writing);
  });
  above.delete(value);
  return json;
}

/** What grows with a part itself. An object counts for its own parts, unless only a mark stands for it. */
function charactersOf(part: unknown, above: ReadonlySet<unknown>): number {
  if (typeof part === "string") return part.length;
  if (typeof part === "bigint") return String(part).length;
  return above.has(part) ? WITHIN_ITSELF.length : 0;
}

/** All that is in the JSON of an object goes through `write`, also names and texts made here. */
function writtenParts(value: object, write: (part: unknown) => Json): Json {
  if (Array.isArray(value)) return value.map((part) => write(part));
  if (value instanceof Uint8Array) return { $bytes: write(Buffer.from(value).toString("base64")) };
  if (value instanceof Date) {
    return { $date: write(Number.isNaN(value.getTime()) ? "invalid" : value.toISOString()) };
  }
  if (value instanceof Map) return { $map: [...value].map(([k, v]) => [write(k), write(v)]) };
  if (value instanceof Set) return { $set: [...value].map((part) => write(part)) };
  const prototype: unknown = Object.getPrototypeOf(value);
  if (prototype !== Object.prototype && prototype !== null) {
    return { $shown: write(value instanceof Error ? String(value) : kindOf(value)) };
  }
  const entries = Object.entries(value).map(
    ([name, part]) => [write(name) as string, write(part)] as const,
  );
  const [only] = entries;
  if (entries.length === 1 && only?.[0].startsWith("$")) return { $object: entries };
  return Object.fromEntries(entries);
}

function marked(mark: string, json: Json, readPart: (part: Json) => unknown): unknown {
  switch (mark) {
    case "$bigint":
      if (typeof json === "string" && /^-?\d{1,1000}$/.test(json)) return BigInt(json);
      break;
    case "$bytes":
      if (typeof json === "string" && isBase64(json))
        return new Uint8Array(Buffer.from(json, "base64"));
      break;
    case "$date":
      if (typeof json === "string" && isDate(json)) return new Date(json);
      break;
    case "$number":
      if (json === "NaN" || json === "Infinity" || json === "-Infinity" || json === "-0") {
        return Number(json);
      }
      break;
    case "$undefined":
      return undefined;
    case "$set":
      if (Array.isArray(json)) return new Set(json.map(readPart));
      break;
    case "$map":
      if (isPairs(json)) return new Map(json.map(([k, v]) => [readPart(k), readPart(v)]));
      break;
    case "$object":
      if (isPairs(json) && json.every(([name]) => typeof name !== "object")) {
        return Object.fromEntries(json.map(([name, part]) => [String(name), readPart(part)]));
      }
      break;
  }
  const form = FORMS.get(mark) ?? `an object with such a name as ${FORMS.get("$object")}`;
  throw wrong(`the JSON {${JSON.stringify(mark)}: ...} cannot be read: write ${form}`);
}

/** Of either alphabet, in lines or not. `Buffer` passes over whatever else there is. */
function isBase64(text: string): boolean {
  const digits = text.replace(/\s/g, "").replace(/==?$/, "");
  return !/[^\w+/-]/.test(digits) && digits.length % 4 !== 1;
}

function isDate(text: string): boolean {
  return text === "invalid" || !Number.isNaN(Date.parse(text));
}

function wrong(message: string): RaftKVError {
  return new RaftKVError("INVALID_ARGUMENT", message, { outcome: "not applied" });
}

function isPairs(json: Json): json is readonly (readonly [Json, Json])[] {
  return Array.isArray(json) && json.every((pair) => Array.isArray(pair) && pair.length === 2);
}
