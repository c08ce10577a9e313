/**
 * Decodes values. Corrupt or malicious input causes an error, never a hang, a crash, prototype
 * pollution or an allocation out of proportion to its length.
 */
import { VALUE_NESTING_MAX } from "../limits.ts";
import { isNamedStack, splitNamedStack } from "./error-name.ts";
import { SPECIAL_OBJECTS } from "./kind.ts";
import { usesLegacyRules } from "./legacy-rules.ts";
import { isNumberTag, readBigint, readFloat64, readNumber } from "./number.ts";
import { corrupted, type Reader, readByte, readLength, readVarint, take } from "./reader.ts";
import { SHORT_TEXT, TAG, TINY_INTEGER_MAX } from "./tags.ts";
import { isTextTag, readPropertyName, readShortValue, readText } from "./text.ts";
import { regExpOf } from "./unsupported-regexp.ts";
import { ERRORS, VIEWS } from "./views.ts";

/** The back-reference table, in decoding order; `null` if the value has no references. */
type References = object[] | null;

/** V8's initial capacity for a growing array. Shorter arrays are allocated at their exact size. */
const V8_ARRAY_CAPACITY = 17;

let objects = 0;

/** A running count of decoded objects, which use far more heap than their encoded size. */
export function objectsDecoded(): number {
  return objects;
}

/** Decodes one top-level value. */
export function decode(r: Reader): unknown {
  const tag = readByte(r);
  if (tag === TAG.referencesFollow) return decodePart(r, readByte(r), [], 0);
  return decodePart(r, tag, null, 0);
}

function decodePart(r: Reader, tag: number, references: References, depth: number): unknown {
  if (tag >= SHORT_TEXT) return readShortValue(r, tag);
  if (tag <= TINY_INTEGER_MAX) return tag;
  switch (tag) {
    case TAG.undefined:
      return undefined;
    case TAG.null:
      return null;
    case TAG.false:
      return false;
    case TAG.true:
      return true;
    case TAG.object:
      return decodeObject(r, references, depth);
    case TAG.array:
      return decodeArray(r, references, depth);
    case TAG.bigint:
    case TAG.negativeBigint:
      return readBigint(r, tag);
    case TAG.reference:
      return decodeReference(r, references);
    default:
      if (isTextTag(tag)) return readText(r, tag);
      if (isNumberTag(tag)) return readNumber(r, tag);
      return decodeSpecial(r, tag, references, depth);
  }
}

function next(r: Reader, references: References, depth: number): unknown {
  if (depth >= VALUE_NESTING_MAX) throw corrupted("a value is nested too deep", r.at);
  return decodePart(r, readByte(r), references, depth + 1);
}

function decodeReference(r: Reader, references: References): object {
  const object = references?.[readVarint(r)];
  if (object === undefined) throw corrupted("a reference leads nowhere", r.at);
  return object;
}

function decodeObject(r: Reader, references: References, depth: number): object {
  objects++;
  const object: Record<string, unknown> = {};
  if (references !== null) references.push(object);
  decodeProperties(r, object, references, depth);
  return object;
}

function decodeProperties(
  r: Reader,
  object: Record<string, unknown>,
  references: References,
  depth: number,
): void {
  for (let tag = readByte(r); tag !== TAG.end; tag = readByte(r)) {
    const name = readPropertyName(r, tag);
    const value = next(r, references, depth);
    try {
      if (name === "__proto__") define(object, name, value, true);
      else object[name] = value;
    } catch {
      // Assigning an inherited name throws if `Object.prototype` is frozen.
      define(object, name, value, true);
    }
  }
}

function define(object: object, name: string, value: unknown, enumerable: boolean): void {
  Object.defineProperty(object, name, { value, enumerable, writable: true, configurable: true });
}

function decodeArray(r: Reader, references: References, depth: number): unknown[] {
  const count = readLength(r, 1);
  objects++;
  const items: unknown[] = count < V8_ARRAY_CAPACITY ? new Array(count) : [];
  if (references !== null) references.push(items);
  for (let i = 0; i < count; i++) items[i] = next(r, references, depth);
  return items;
}

function decodeSpecial(r: Reader, tag: number, references: References, depth: number): unknown {
  objects += SPECIAL_OBJECTS;
  switch (tag) {
    case TAG.looseArray:
      return decodeLooseArray(r, references, depth);
    case TAG.map:
      return decodeMap(r, references, depth);
    case TAG.set:
      return decodeSet(r, references, depth);
    case TAG.error:
      return decodeError(r, references, depth);
    default: {
      const object = decodeLeaf(r, tag);
      if (references !== null) references.push(object);
      return object;
    }
  }
}

/** Objects that hold no others. */
function decodeLeaf(r: Reader, tag: number): object {
  switch (tag) {
    case TAG.date:
      return new Date(readFloat64(r));
    case TAG.bytes:
      return decodeBytes(r);
    case TAG.arrayBuffer:
      return readRaw(r).buffer;
    case TAG.view: {
      const at = r.at;
      const kind = VIEWS[readByte(r)];
      const memory = readRaw(r).buffer;
      if (kind === undefined || memory.byteLength % kind.unit !== 0) {
        throw corrupted("a view on bytes is of no known kind", at);
      }
      return new kind.make(memory);
    }
    case TAG.regexp: {
      const source = readText(r, readByte(r));
      return regExpOf(source, readText(r, readByte(r)));
    }
    case TAG.boxed: {
      const at = r.at;
      const primitive = decodePart(r, readByte(r), null, VALUE_NESTING_MAX);
      if (primitive === null || primitive === undefined || typeof primitive === "object") {
        throw corrupted("a boxed primitive is none", at);
      }
      return Object(primitive) as object;
    }
    default:
      throw corrupted("a value is missing", r.at - 1);
  }
}

function readRaw(r: Reader): Uint8Array<ArrayBuffer> {
  const length = readLength(r, 1);
  const at = take(r, length);
  // Allocating by length keeps a short array on the V8 heap.
  const bytes = new Uint8Array(length);
  bytes.set(r.bytes.subarray(at, at + length));
  return bytes;
}

/** Reads a Uint8Array, or a Buffer if the length is padded; see `TAG.bytes`. */
function decodeBytes(r: Reader): Uint8Array {
  const start = r.at;
  const length = readLength(r, 1);
  const at = take(r, length);
  const isBuffer = at - start > 1 && r.bytes[at - 1] === 0 && !usesLegacyRules();
  if (r.isZeroCopy) {
    const { buffer, byteOffset } = r.bytes;
    return isBuffer
      ? Buffer.from(buffer, byteOffset + at, length)
      : new Uint8Array(buffer, byteOffset + at, length);
  }
  // Not from the Buffer pool: `bytes.buffer` must hold this value only.
  const bytes = isBuffer ? Buffer.alloc(length) : new Uint8Array(length);
  bytes.set(r.bytes.subarray(at, at + length));
  return bytes;
}

function decodeLooseArray(r: Reader, references: References, depth: number): unknown[] {
  const length = readVarint(r);
  const items: unknown[] = [];
  // Setting the maximum length switches V8 to dictionary mode, so holes are never allocated.
  items.length = 0xffff_ffff;
  items.length = length;
  if (references !== null) references.push(items);
  for (let tag = readByte(r); tag !== TAG.end; tag = readByte(r)) {
    const name = readText(r, tag);
    const value = next(r, references, depth);
    if (name === "length") throw corrupted("an array has two lengths", r.at);
    define(items, name, value, true);
  }
  if (items.length !== length) throw corrupted("an array is longer than its length", r.at);
  return items;
}

/** Returns the Map for this offset if its entries are stored separately. */
function externalMap(r: Reader): Map<unknown, unknown> | undefined {
  const { externalMaps: elsewhere, at } = r;
  if (elsewhere === null) return undefined;
  readVarint(r);
  const { places, maps, next } = elsewhere;
  if (r.at === places[next]) {
    elsewhere.next++;
    return maps[next];
  }
  r.at = at;
  return undefined;
}

function decodeMap(r: Reader, references: References, depth: number): Map<unknown, unknown> {
  const known = externalMap(r);
  if (known !== undefined) return known;
  const count = readLength(r, 2);
  const map = new Map<unknown, unknown>();
  if (references !== null) references.push(map);
  for (let i = 0; i < count; i++) {
    const key = next(r, references, depth);
    map.set(key, next(r, references, depth));
  }
  return map;
}

function decodeSet(r: Reader, references: References, depth: number): Set<unknown> {
  const count = readLength(r, 1);
  const set = new Set<unknown>();
  if (references !== null) references.push(set);
  for (let i = 0; i < count; i++) set.add(next(r, references, depth));
  return set;
}

function decodeError(r: Reader, references: References, depth: number): Error {
  const make = ERRORS[readByte(r)];
  if (make === undefined) throw corrupted("an error is of no known kind", r.at - 1);
  const error = new make();
  if (references !== null) references.push(error);
  const message = next(r, references, depth);
  const isNamed = isNamedStack(r) && !usesLegacyRules();
  const text = next(r, references, depth);
  const [stack, name] = isNamed ? splitNamedStack(r, text as string) : [text];
  if (name !== undefined) define(error, "name", name, false);
  if (message !== undefined) define(error, "message", message, false);
  // This node's own stack would say nothing about where the error came from.
  define(error, "stack", stack, false);
  const tag = readByte(r);
  if (tag !== TAG.end) define(error, "cause", decodePart(r, tag, references, depth + 1), false);
  return error;
}
