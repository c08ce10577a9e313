/**
 * Converts keys, arguments and values to and from tagged JSON. A type that JSON lacks becomes an
 * object with a single `$` property: `$bigint`, `$bytes`, `$date`, `$map`, `$set`, `$number` or
 * `$undefined`. `$object` escapes an object that looks like a tag.
 *
 * `{"$shown":"..."}` is a description that cannot be decoded. It replaces class instances and
 * cycles, and also repeated references and sparse arrays once the expansion budget is spent.
 */
import { kindOf, objectKind } from "../base/codec/kind.ts";
import type { ErrorDetails, RaftKVError } from "../base/errors.ts";
import { VALUE_NESTING_MAX } from "../base/limits.ts";
import { invalidInput, parseTime } from "./input.ts";
import type { Json } from "./types.ts";

/** Approximate budget per value for expanding repeated references and array holes. */
const EXPANSION_CHARACTERS_MAX = 16 * 1024 * 1024;
/** Estimated size of an element, excluding its strings and indentation. */
const PART_CHARACTERS = 8;
/** Protects the stack: expanded references can nest deeper than any stored value. */
const NESTING_MAX = 2 * VALUE_NESTING_MAX;
const CIRCULAR = "a part that contains itself";

/** The syntax of each tag, for error messages. */
const TAG_SYNTAX = new Map([
  ["$bigint", '{"$bigint":"12"}'],
  ["$bytes", '{"$bytes":"AQID"} in base64'],
  ["$date", '{"$date":"2026-11-25T00:00:00Z"} in ISO 8601'],
  ["$number", '{"$number":"NaN"}, or with "Infinity", "-Infinity" or "-0"'],
  ["$set", '{"$set":[value,...]}'],
  ["$map", '{"$map":[[key,value],...]}'],
  ["$object", '{"$object":[[name,value],...]}'],
]);

interface EncoderState {
  readonly ancestors: Set<object>;
  readonly seen: Set<object>;
  /** The remainder of `EXPANSION_CHARACTERS_MAX`. */
  budget: number;
  readonly encodeFirst?: PartEncoder;
}

/** Encodes a part in its own way, or returns `undefined` for the standard one. */
type PartEncoder = (part: object | bigint) => Json | undefined;
/** Decodes a further tag, or returns `undefined` for any other. */
type TagDecoder = (tag: string, json: Json) => unknown;

/** Where and why a call failed, as HTTP and the CLI report it. */
export interface ErrorFields extends Omit<ErrorDetails, "cause" | "action" | "outcome"> {
  readonly key?: Json | undefined;
}

/** The fields of an error, with its key as tagged JSON. */
export function errorFieldsOf(error: RaftKVError): ErrorFields {
  const { keyspace, index, shard, group, node, budget, function: name, issues } = error;
  const key = error.key === undefined ? undefined : toJson(error.key);
  return { keyspace, index, shard, group, node, budget, key, function: name, issues };
}

/** Encodes a value as tagged JSON. */
export function toJson(value: unknown): Json {
  return encode(value, newState());
}

/** `toJson` with further tags. */
export function toExtendedJson(value: unknown, encodeFirst: PartEncoder): Json {
  return encode(value, { ...newState(), encodeFirst });
}

function newState(): EncoderState {
  return { ancestors: new Set(), seen: new Set(), budget: EXPANSION_CHARACTERS_MAX };
}

/** Decodes tagged JSON. @throws `INVALID_ARGUMENT` */
export function fromJson(json: Json | undefined): unknown {
  return read(json, new Set());
}

/** `fromJson` with further tags. @throws `INVALID_ARGUMENT` */
export function fromExtendedJson(json: Json, decodeFirst: TagDecoder): unknown {
  return read(json, new Set(), decodeFirst);
}

function read(json: Json | undefined, ancestors: Set<object>, decodeFirst?: TagDecoder): unknown {
  if (typeof json !== "object" || json === null) return json;
  if (ancestors.has(json))
    throw invalidInput("a circular structure is not valid JSON: pass a copy without the cycle");
  if (ancestors.size >= NESTING_MAX) {
    throw invalidInput(
      `the JSON is nested too deep: a value has ${VALUE_NESTING_MAX} levels at most`,
    );
  }
  ancestors.add(json);
  const value = readParts(json, (part) => read(part, ancestors, decodeFirst), decodeFirst);
  ancestors.delete(json);
  return value;
}

function readParts(
  json: object,
  readPart: (part: Json) => unknown,
  decodeFirst?: TagDecoder,
): unknown {
  if (Array.isArray(json)) return json.map(readPart);
  const kind = objectKind(json);
  if (kind !== "plain") {
    const form = TAG_SYNTAX.get(`$${kind}`) ?? "plain objects, arrays and strings";
    throw invalidInput(`${kindOf(json)} is not valid JSON: write ${form}`);
  }
  const entries = Object.entries(json) as [string, Json][];
  const [only] = entries;
  if (entries.length === 1 && only?.[0].startsWith("$"))
    return decodeFirst?.(only[0], only[1]) ?? decodeTag(only[0], only[1], readPart);
  return Object.fromEntries(entries.map(([name, part]) => [name, readPart(part)]));
}

function encode(value: unknown, state: EncoderState): Json {
  switch (typeof value) {
    case "string":
    case "boolean":
      return value;
    case "number":
      if (Number.isFinite(value) && !Object.is(value, -0)) return value;
      return { $number: Object.is(value, -0) ? "-0" : String(value) };
    case "bigint":
      return state.encodeFirst?.(value) ?? { $bigint: String(value) };
    case "undefined":
      return { $undefined: true };
    case "object":
      return value === null ? null : (state.encodeFirst?.(value) ?? encodeObject(value, state));
    default:
      return { $shown: kindOf(value) };
  }
}

function encodeObject(value: object, state: EncoderState): Json {
  const { ancestors, seen } = state;
  if (ancestors.has(value)) return { $shown: CIRCULAR };
  const isRepeat = seen.has(value);
  if (isRepeat && (state.budget <= 0 || ancestors.size >= NESTING_MAX)) {
    return { $shown: "a part that is written above" };
  }
  const partCharacters = PART_CHARACTERS + ancestors.size;
  if (Array.isArray(value) && value.includes(undefined)) {
    const needed = Math.max(0, value.length - Object.keys(value).length) * partCharacters;
    if (needed > Math.max(0, state.budget)) {
      return { $shown: `an array of length ${value.length} with holes` };
    }
    state.budget -= needed;
  }
  seen.add(value);
  ancestors.add(value);
  const json = encodeElements(value, (part) => {
    if (isRepeat) state.budget -= partCharacters + charactersOf(part, ancestors);
    return encode(part, state);
  });
  ancestors.delete(value);
  return json;
}

/** An element's variable size. Nested objects count their own elements, unless circular. */
function charactersOf(part: unknown, ancestors: ReadonlySet<unknown>): number {
  if (typeof part === "string") return part.length;
  if (typeof part === "bigint") return String(part).length;
  return ancestors.has(part) ? CIRCULAR.length : 0;
}

/** Property names and generated strings also go through `write`, so that they are counted. */
function encodeElements(value: object, write: (part: unknown) => Json): Json {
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

function decodeTag(tag: string, json: Json, readPart: (part: Json) => unknown): unknown {
  switch (tag) {
    case "$bigint":
      if (typeof json === "string" && /^-?\d{1,1000}$/.test(json)) return BigInt(json);
      break;
    case "$bytes":
      if (typeof json === "string" && isBase64(json))
        return new Uint8Array(Buffer.from(json, "base64"));
      break;
    case "$date":
      if (typeof json === "string") return decodeDate(json);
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
  const form = TAG_SYNTAX.get(tag) ?? `an object with such a name as ${TAG_SYNTAX.get("$object")}`;
  throw invalidInput(`the JSON {${JSON.stringify(tag)}: ...} cannot be read: write ${form}`);
}

/** Accepts both alphabets and line breaks. `Buffer` would silently skip invalid characters. */
export function isBase64(text: string): boolean {
  const digits = text.replace(/\s/g, "").replace(/==?$/, "");
  return !/[^\w+/-]/.test(digits) && digits.length % 4 !== 1;
}

/** A date without a time is midnight in UTC, as in JavaScript. */
function decodeDate(text: string): Date {
  if (text === "invalid") return new Date(Number.NaN);
  const time = parseTime(text) ?? parseTime(`${text}T00:00Z`);
  if (time !== undefined) return new Date(time);
  throw invalidInput(
    `the date ${JSON.stringify(text.slice(0, 80))} is ambiguous or does not exist: write ` +
      `${TAG_SYNTAX.get("$date")}, with a time zone`,
  );
}

function isPairs(json: Json): json is readonly (readonly [Json, Json])[] {
  return Array.isArray(json) && json.every((pair) => Array.isArray(pair) && pair.length === 2);
}
