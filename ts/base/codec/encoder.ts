/** Encodes values that the structured clone algorithm supports. Each getter runs once. */
import { types } from "node:util";
import { CHUNKED_MAP_ENTRIES_MIN, VALUE_NESTING_MAX } from "../limits.ts";
import { writeNamedStack } from "./error-name.ts";
import {
  describeUnclonable,
  kindOf,
  lostSymbol,
  type ObjectKind,
  objectKind,
  SPECIAL_OBJECTS,
} from "./kind.ts";
import { LazyMap } from "./lazy-map.ts";
import { usesLegacyRules } from "./legacy-rules.ts";
import { writeBigint, writeFloat64, writeNumber } from "./number.ts";
import { SeenObjects } from "./seen.ts";
import { TAG } from "./tags.ts";
import { writeText } from "./text.ts";
import { UnsupportedRegExp } from "./unsupported-regexp.ts";
import { bytesIn, ERRORS, errorKind, getter, viewKind } from "./views.ts";
import { type Writer, writeByte, writeBytes, writePaddedVarint, writeVarint } from "./writer.ts";

/** Thrown internally for an unclonable part. A symbol avoids the cost of a stack trace. */
export const UNCLONABLE: unique symbol = Symbol("unclonable");

/** Receives the path and kind of each dropped part. */
export type OnDropped = (path: string, kind: string) => void;

/** Called with each Map and the offset of its entries. Returns `true` to omit the entries. */
export type OmitEntries = (map: Map<unknown, unknown>, at: number, depth: number) => boolean;

/**
 * Wraps an internal array for fast encoding; it decodes as a plain array. It and its nested arrays
 * must have no holes, named properties or shared references. Checking for those would cost more
 * than the encoding.
 */
export class Rows {
  readonly items: readonly unknown[];

  constructor(items: readonly unknown[]) {
    this.items = items;
  }
}

/** The state of one encoding pass. */
export class Encoding {
  readonly seen = new SeenObjects();
  /** If set, unclonable parts are dropped and reported instead of causing an exception. */
  dropped: OnDropped | null = null;
  /** Whether error stacks are written. */
  stacks = true;
  /** Selects the Maps whose entries are omitted. */
  omitEntries: OmitEntries | null = null;
  /** The path of the current part. Maintained only if `dropped` is set. */
  readonly path: string[] = [];

  clear(): void {
    this.seen.clear();
    this.stacks = true;
    if (this.dropped === null) return;
    this.dropped = null;
    this.path.length = 0;
  }

  /** Writes `undefined` for a part that cannot be cloned, or throws. */
  drop(w: Writer, kind: string): void {
    if (this.dropped === null) throw UNCLONABLE;
    this.dropped(this.path.join(""), kind);
    writeByte(w, TAG.undefined);
  }
}

let objects = 0;

/** How many objects were written so far, counted as `objectsDecoded` does. */
export function objectsEncoded(): number {
  return objects;
}

/** Writes any value. */
export function encode(w: Writer, value: unknown, e: Encoding, depth: number): void {
  // No `switch (typeof value)`, see `isPrimitive`.
  if (typeof value === "string") {
    writeText(w, value);
  } else if (typeof value === "number") {
    writeNumber(w, value);
  } else if (typeof value === "object") {
    if (value === null) writeByte(w, TAG.null);
    else if (value instanceof Rows) encodeRows(w, value.items, e, depth);
    else encodeObject(w, value, e, depth);
  } else if (typeof value === "undefined") {
    writeByte(w, TAG.undefined);
  } else if (typeof value === "boolean") {
    writeByte(w, value ? TAG.true : TAG.false);
  } else if (typeof value === "bigint") {
    writeBigint(w, value);
  } else {
    e.drop(w, kindOf(value));
  }
}

function encodeObject(w: Writer, value: object, e: Encoding, depth: number): void {
  if (depth === VALUE_NESTING_MAX) {
    e.drop(w, `nested more than ${VALUE_NESTING_MAX} deep`);
    return;
  }
  const kind = objectKind(value);
  const isPlain = kind === "plain" || kind === "array";
  if (kind === "unclonable" || (isPlain && lostSymbol(value) !== undefined)) {
    e.drop(w, describeUnclonable(value));
    return;
  }
  const earlier = e.seen.visit(value);
  objects += isPlain ? 1 : SPECIAL_OBJECTS;
  if (earlier >= 0) {
    writeByte(w, TAG.reference);
    writeVarint(w, earlier);
  } else if (kind === "plain") {
    writeByte(w, TAG.object);
    encodeProperties(w, value as Record<string, unknown>, e, depth);
  } else if (kind === "array") {
    encodeArray(w, value as unknown[], e, depth);
  } else {
    writeSpecialObject(w, value, kind, e, depth);
  }
}

function encodeProperties(
  w: Writer,
  value: Record<string, unknown>,
  e: Encoding,
  depth: number,
): void {
  if (e.dropped === null) {
    for (const name in value) {
      // biome-ignore lint/suspicious/noPrototypeBuiltins: V8 knows the answer in this loop, but not that of `hasOwn`
      if (!Object.prototype.hasOwnProperty.call(value, name)) continue;
      const part = value[name];
      writeText(w, name);
      encode(w, part, e, depth + 1);
    }
  } else {
    for (const name of Object.keys(value)) encodeProperty(w, value, name, e, depth + 1);
  }
  writeByte(w, TAG.end);
}

/** Writes a property, tracking its path and tolerating a getter that throws. */
function encodeProperty(
  w: Writer,
  object: Record<string, unknown>,
  name: string,
  e: Encoding,
  depth: number,
): void {
  writeText(w, name);
  e.path.push(nameInPath(name));
  let part: unknown;
  let isRead = true;
  try {
    part = object[name];
  } catch {
    isRead = false;
  }
  if (isRead) encode(w, part, e, depth);
  else e.drop(w, "a getter that throws");
  e.path.pop();
}

/** Writes a part, tracking its path. */
function encodeAt(w: Writer, part: unknown, step: string, e: Encoding, depth: number): void {
  e.path.push(step);
  encode(w, part, e, depth);
  e.path.pop();
}

/** Names the part at a path. The store, among others, wraps a value in a property of that name. */
export function describePath(path: string): string {
  return `the value${path.replace(/^\.value(?![\w$])/, "")}`;
}

const IDENTIFIER = /^[A-Za-z_$][\w$]*$/;

/** Formats a path segment: `.name` or `["odd name"]`. */
export function nameInPath(name: string): string {
  return IDENTIFIER.test(name) ? `.${name}` : `[${JSON.stringify(name)}]`;
}

// Object.values is a fast copy for dense arrays, and the only cheap way to detect holes and named
// properties. It also runs each getter once.
function encodeArray(w: Writer, items: unknown[], e: Encoding, depth: number): void {
  const values: unknown[] = Object.values(items);
  const count = items.length;
  // `includes` sees holes as undefined, which catches equal numbers of holes and named properties.
  if (values.length !== count || items.includes(undefined)) {
    const names = Object.keys(items);
    if (names.length !== count || (count > 0 && names[count - 1] !== String(count - 1))) {
      encodeLooseArray(w, count, names, values, e, depth);
      return;
    }
  }
  writeByte(w, TAG.array);
  writeVarint(w, count);
  for (let i = 0; i < count; i++) {
    if (e.dropped === null) encode(w, values[i], e, depth + 1);
    else encodeAt(w, values[i], `[${i}]`, e, depth + 1);
  }
}

function encodeRows(w: Writer, items: readonly unknown[], e: Encoding, depth: number): void {
  e.seen.skip();
  writeByte(w, TAG.array);
  writeVarint(w, items.length);
  for (const item of items) {
    if (Array.isArray(item)) {
      encodeRows(w, item, e, depth + 1);
    } else if (item instanceof Uint8Array) {
      e.seen.skip();
      writeByte(w, TAG.bytes);
      writeRaw(w, bytesIn(item));
    } else {
      encode(w, item, e, depth + 1);
    }
  }
}

function encodeLooseArray(
  w: Writer,
  length: number,
  names: readonly string[],
  values: readonly unknown[],
  e: Encoding,
  depth: number,
): void {
  writeByte(w, TAG.looseArray);
  writeVarint(w, length);
  for (let i = 0; i < names.length && i < values.length; i++) {
    const name = names[i] as string;
    writeText(w, name);
    if (e.dropped === null) encode(w, values[i], e, depth + 1);
    else encodeAt(w, values[i], nameInPath(name), e, depth + 1);
  }
  writeByte(w, TAG.end);
}

const mapSize = getter(Map.prototype, "size");
const setSize = getter(Set.prototype, "size");

/**
 * Writes an object that is neither plain nor an array. Methods of the built-in classes are used, not
 * overrides.
 */
function writeSpecialObject(
  w: Writer,
  value: object,
  kind: ObjectKind,
  e: Encoding,
  depth: number,
): void {
  switch (kind) {
    case "bytes":
      writeByte(w, TAG.bytes);
      if (Buffer.isBuffer(value) && !usesLegacyRules()) writeBuffer(w, bytesIn(value));
      else writeRaw(w, bytesIn(value as Uint8Array));
      return;
    case "view":
      writeView(w, value as ArrayBufferView);
      return;
    case "arrayBuffer":
      writeByte(w, TAG.arrayBuffer);
      writeRaw(w, new Uint8Array(value as ArrayBuffer));
      return;
    case "map":
      writeMap(w, value as Map<unknown, unknown>, e, depth);
      return;
    case "set":
      writeSet(w, value as Set<unknown>, e, depth);
      return;
    case "date":
      writeByte(w, TAG.date);
      writeFloat64(w, Date.prototype.getTime.call(value));
      return;
    case "error":
      writeError(w, value as Error, e, depth);
      return;
    case "regexp":
      writeRegExp(w, value as RegExp);
      return;
    default:
      writeByte(w, TAG.boxed);
      encode(w, unboxed(value), e, depth + 1);
  }
}

// Reads from a copy, because even the built-in `flags` calls getters that a subclass may override.
function writeRegExp(w: Writer, pattern: RegExp): void {
  const { source, flags } = pattern instanceof UnsupportedRegExp ? pattern : new RegExp(pattern);
  writeByte(w, TAG.regexp);
  writeText(w, source);
  writeText(w, flags);
}

function unboxed(box: object): unknown {
  if (types.isNumberObject(box)) return Number.prototype.valueOf.call(box);
  if (types.isStringObject(box)) return String.prototype.valueOf.call(box);
  if (types.isBooleanObject(box)) return Boolean.prototype.valueOf.call(box);
  return BigInt.prototype.valueOf.call(box);
}

function writeRaw(w: Writer, bytes: Uint8Array): void {
  writeVarint(w, bytes.length);
  writeBytes(w, bytes);
}

/** Marks the bytes as a Buffer by padding their length; see `TAG.bytes`. */
function writeBuffer(w: Writer, bytes: Uint8Array): void {
  writePaddedVarint(w, bytes.length);
  writeBytes(w, bytes);
}

function writeView(w: Writer, view: ArrayBufferView): void {
  writeByte(w, TAG.view);
  writeByte(w, viewKind(view));
  writeRaw(w, bytesIn(view));
}

let largeMaps = 0;

/** A running count of encoded Maps that are large enough to be chunked. */
export function largeMapsEncoded(): number {
  return largeMaps;
}

// The entries are collected first, because a getter inside one may modify the Map.
function writeMap(w: Writer, map: Map<unknown, unknown>, e: Encoding, depth: number): void {
  LazyMap.fill(map);
  const size = mapSize.call(map) as number;
  writeByte(w, TAG.map);
  writeVarint(w, size);
  if (e.omitEntries?.(map, w.length, depth) === true) return;
  if (size >= CHUNKED_MAP_ENTRIES_MIN) largeMaps++;
  const parts = new Array<unknown>(2 * size);
  let at = 0;
  Map.prototype.forEach.call(map, (value, key) => {
    parts[at++] = key;
    parts[at++] = value;
  });
  for (let i = 0; i < size; i++) {
    const key = parts[2 * i];
    const value = parts[2 * i + 1];
    if (e.dropped === null) {
      encode(w, key, e, depth + 1);
      encode(w, value, e, depth + 1);
    } else {
      encodeAt(w, key, `<key ${i}>`, e, depth + 1);
      encodeAt(w, value, `<value ${i}>`, e, depth + 1);
    }
  }
}

function writeSet(w: Writer, set: Set<unknown>, e: Encoding, depth: number): void {
  writeByte(w, TAG.set);
  writeVarint(w, setSize.call(set) as number);
  const members = Array.from(Set.prototype.values.call(set) as Iterable<unknown>);
  for (let i = 0; i < members.length; i++) {
    if (e.dropped === null) encode(w, members[i], e, depth + 1);
    else encodeAt(w, members[i], `<member ${i}>`, e, depth + 1);
  }
}

function writeError(w: Writer, error: Error, e: Encoding, depth: number): void {
  const name: unknown = error.name;
  const kind = errorKind(name);
  const hasOwnName = typeof name === "string" && name !== ERRORS[kind]?.name;
  const own: unknown = Object.getOwnPropertyDescriptor(error, "message")?.value;
  const message = own === undefined && error instanceof DOMException ? error.message : own;
  const given: unknown = e.stacks ? error.stack : undefined;
  const stack = typeof given === "string" ? given : undefined;
  const cause = Object.getOwnPropertyDescriptor(error, "cause");
  writeByte(w, TAG.error);
  writeByte(w, kind);
  encode(w, message === undefined ? undefined : String(message), e, depth + 1);
  if (hasOwnName && !usesLegacyRules()) writeNamedStack(w, stack, name);
  else encode(w, stack, e, depth + 1);
  if (cause === undefined || !("value" in cause)) writeByte(w, TAG.end);
  else if (e.dropped === null) encode(w, cause.value, e, depth + 1);
  else encodeAt(w, cause.value, ".cause", e, depth + 1);
}
