/** Classifies objects for cloning, and describes values for error messages. */

import { X509Certificate } from "node:crypto";
import { BlockList, SocketAddress } from "node:net";
import { types } from "node:util";
import { usesLegacyRules } from "./legacy-rules.ts";
import {
  extraProperty,
  hasPrivateFields,
  hasPrivateState,
  hiddenProperty,
  isBare,
  isNative,
  symbolProperty,
} from "./private-state.ts";
import { UnsupportedRegExp } from "./unsupported-regexp.ts";
import { hasNamedProperties, isBuiltInView, isDetached, viewKind } from "./views.ts";

/** Whether a value is immutable and storable, which excludes functions and symbols. */
export function isPrimitive(value: unknown): boolean {
  // `switch (typeof value)` makes V8 materialize the type name, which costs a tenth of a query.
  if (typeof value === "object") return value === null;
  return typeof value !== "function" && typeof value !== "symbol";
}

/** Describes a value's type, such as "a function", "undefined" or "a WeakMap". */
export function kindOf(value: unknown): string {
  switch (typeof value) {
    case "undefined":
      return "undefined";
    case "function":
      return value.name === "" ? "a function" : `the function ${clip(value.name)}`;
    case "symbol":
      return "a symbol";
    case "object":
      return value === null ? "null" : kindOfObject(value);
    default:
      return withArticle(typeof value);
  }
}

function kindOfObject(value: object): string {
  try {
    if (types.isProxy(value)) return "a Proxy";
    if (Array.isArray(value)) return "an array";
    const prototype: unknown = Object.getPrototypeOf(value);
    if (prototype === null || prototype === Object.prototype) return "a plain object";
    if (types.isArrayBuffer(value) && isDetached(value)) return "a detached ArrayBuffer";
    if (ArrayBuffer.isView(value) && isDetached(value)) return "a detached or out-of-bounds view";
    const tag: unknown = Reflect.get(value, Symbol.toStringTag);
    if (typeof tag === "string" && tag !== "") return withArticle(clip(tag));
    const name: unknown = value.constructor?.name;
    return typeof name === "string" && name !== "" ? withArticle(clip(name)) : "an object";
  } catch {
    return "an object that cannot be looked at";
  }
}

function clip(name: string): string {
  return name.length > 60 ? `${name.slice(0, 60)}...` : name;
}

function withArticle(name: string): string {
  return /^[aeiou]/i.test(name) ? `an ${name}` : `a ${name}`;
}

/** The kinds of objects that the value codec tells apart. */
export type ObjectKind =
  | "plain"
  | "array"
  | "date"
  | "map"
  | "set"
  | "bytes"
  | "view"
  | "arrayBuffer"
  | "error"
  | "regexp"
  | "boxed"
  | "unclonable";

/** The heap cost of a Map, Date or similar object, measured in plain objects. */
export const SPECIAL_OBJECTS = 3;

/** Node.js classes that have internal state but look like application classes. */
const UNTAGGED_CLASSES = [BlockList, SocketAddress, X509Certificate];

/**
 * Classifies an object by its internal type. As in structured clone, instances of application
 * classes are plain objects, unless any of their content is private.
 */
export function objectKind(value: object): ObjectKind {
  const prototype: unknown = Object.getPrototypeOf(value);
  if (prototype === Object.prototype) return "plain";
  if (prototype === null) return isRawJson(value) && !usesLegacyRules() ? "unclonable" : "plain";
  if (Array.isArray(value))
    return prototype === Array.prototype || lostFromArray(value) === null ? "array" : "unclonable";
  // Each `types` check is a native call, so the prototype selects which to try first.
  if (prototype === Date.prototype && types.isDate(value) && isBare(value)) return "date";
  if (ArrayBuffer.isView(value)) {
    if (types.isSharedArrayBuffer(value.buffer) || isDetached(value)) return "unclonable";
    const isBytes = types.isUint8Array(value);
    if ((!isBytes && viewKind(value) < 0) || lostFromView(value) !== null) return "unclonable";
    return isBytes ? "bytes" : "view";
  }
  const builtIn = builtInKind(value);
  if (builtIn !== null) return lostPart(value, builtIn) === null ? builtIn : "unclonable";
  if (value instanceof UnsupportedRegExp) return "regexp";
  if (types.isArrayBuffer(value) || types.isSymbolObject(value)) return "unclonable";
  if (types.isKeyObject(value) || types.isExternal(value)) return "unclonable";
  if (UNTAGGED_CLASSES.some((ctor) => value instanceof ctor)) return "unclonable";
  if (!isPlatformObject(value)) return losesContent(value) ? "unclonable" : "plain";
  // It is a native error only in later versions of Node.js.
  return value instanceof DOMException ? "error" : "unclonable";
}

/** TypeScript's library does not declare it yet. */
const { isRawJSON: isRawJson } = JSON as unknown as { isRawJSON(value: unknown): boolean };

/** The own properties that the encoding of each extensible built-in type accounts for. */
const STORED_PROPERTIES = {
  map: [],
  set: [],
  date: [],
  arrayBuffer: [],
  boxed: ["length"],
  regexp: ["lastIndex"],
  error: ["name", "message", "stack", "cause"],
} as const;

type BuiltInKind = keyof typeof STORED_PROPERTIES;

function builtInKind(value: object): BuiltInKind | null {
  if (types.isMap(value)) return "map";
  if (types.isSet(value)) return "set";
  if (types.isDate(value)) return "date";
  if (types.isRegExp(value)) return "regexp";
  if (types.isArrayBuffer(value)) return isDetached(value) ? null : "arrayBuffer";
  if (types.isBoxedPrimitive(value)) return types.isSymbolObject(value) ? null : "boxed";
  return Error.isError(value) && !(value instanceof DOMException) ? "error" : null;
}

/** Names what the application has added to a built-in type, and its encoding has no place for. */
function lostPart(value: object, kind: BuiltInKind): string | null {
  if (losesFields(value)) return "private state";
  if (usesLegacyRules()) return null;
  const name = extraProperty(value, STORED_PROPERTIES[kind]);
  return name === undefined ? null : `the property ${clip(String(name))}`;
}

function lostFromArray(array: readonly unknown[]): string | null {
  // Only `Array.prototype`, of any realm, is an array itself.
  if (usesLegacyRules() || Array.isArray(Object.getPrototypeOf(array))) return null;
  if (hasPrivateFields(array)) return "private state";
  const name = hiddenProperty(array);
  return name === undefined ? null : `the property ${clip(String(name))}`;
}

function lostFromView(view: ArrayBufferView): string | null {
  if (usesLegacyRules()) return null;
  if (!isBuiltInView(view) && hasPrivateFields(view)) return "private state";
  return hasNamedProperties(view) ? "properties of its own" : null;
}

/** Names what any built-in type would lose. */
function lostAddition(value: object): string | null {
  if (Array.isArray(value)) return lostFromArray(value);
  if (ArrayBuffer.isView(value))
    return isDetached(value) || (viewKind(value) < 0 && !types.isUint8Array(value))
      ? null
      : lostFromView(value);
  const builtIn = builtInKind(value);
  return builtIn && lostPart(value, builtIn);
}

function losesFields(value: object): boolean {
  return !usesLegacyRules() && hasPrivateFields(value);
}

/**
 * Whether a plain object is a class instance. It tests the length of the prototype chain, so object
 * literals from another realm, as under test runners, are not instances.
 */
export function isInstance(plain: object): boolean {
  const prototype: object | null = Object.getPrototypeOf(plain);
  if (prototype === Object.prototype || prototype === null) return false;
  return Object.getPrototypeOf(prototype) !== null;
}

/** Whether an object inherits methods or accessors that a copy would lose. */
export function hasMethods(plain: object): boolean {
  for (let part = plain; isInstance(part);) {
    part = Object.getPrototypeOf(part);
    if (Reflect.ownKeys(part).some((name) => name !== "constructor")) return true;
  }
  return false;
}

/**
 * Detects objects with internal state, such as Promises, WeakMaps, generators and Blobs. They
 * inherit a `Symbol.toStringTag`, and their constructor is native, global or inaccessible.
 */
function isPlatformObject(value: object): boolean {
  if (!(Symbol.toStringTag in value)) return false;
  if (extendsPlatformClass(value)) return true;
  if (Object.hasOwn(value, Symbol.toStringTag)) return false;
  const ctor: unknown = value.constructor;
  if (typeof ctor !== "function") return true;
  return Reflect.get(globalThis, ctor.name) === ctor || isNative(ctor);
}

/** Classes that are there to be extended, and hold no data that a copy would lose. */
const BASES_WITHOUT_DATA = new Set(["EventTarget", "Iterator"]);

function extendsPlatformClass(value: object): boolean {
  for (let part = Object.getPrototypeOf(value); part !== null; part = Object.getPrototypeOf(part)) {
    if (!Object.hasOwn(part, Symbol.toStringTag) || !Object.hasOwn(part, "constructor")) continue;
    const ctor: unknown = part.constructor;
    if (typeof ctor !== "function" || BASES_WITHOUT_DATA.has(ctor.name)) continue;
    if (isNative(ctor)) return true;
    // Globals defined by the application are enumerable; built-in classes are not.
    const isGlobal = Reflect.get(globalThis, ctor.name) === ctor;
    if (isGlobal && !Object.prototype.propertyIsEnumerable.call(globalThis, ctor.name)) return true;
  }
  return false;
}

function losesContent(value: object): boolean {
  return isInstance(value) && !usesLegacyRules() && hasPrivateState(value);
}

/** Finds data that a plain object or array has under a symbol. Too costly to be part of `objectKind`. */
export function lostSymbol(plain: object): symbol | undefined {
  return usesLegacyRules() ? undefined : symbolProperty(plain);
}

/** Names a value that cannot be stored, with a remedy where the name does not suggest one. */
export function describeUnclonable(value: unknown): string {
  const kind = kindOf(value);
  if (typeof value !== "object" || value === null) return kind;
  if (types.isProxy(value)) return `${kind} (pass the object that it wraps)`;
  if (isRawJson(value)) return "a result of JSON.rawJSON (store its rawJSON text, or a bigint)";
  if (types.isArgumentsObject(value)) return "an arguments object (copy it into an array)";
  const lost = lostAddition(value);
  if (lost !== null) return `${kind} with ${lost} (copy what you need into a plain object)`;
  const symbol = isInstance(value) && !Array.isArray(value) ? undefined : lostSymbol(value);
  if (symbol !== undefined)
    return `${kind} with the property ${clip(String(symbol))} (give it a string name or remove it)`;
  if (isPlatformObject(value) || !losesContent(value)) return kind;
  return `${kind} with private state (convert it first, for example with toJSON() or toString())`;
}
