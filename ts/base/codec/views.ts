/** The numbering of typed array and error classes. It is stored, so the lists are append-only. */

import { isDeepStrictEqual } from "node:util";
import { symbolProperty } from "./private-state.ts";

type ViewMaker = new (buffer: ArrayBuffer, byteOffset?: number, length?: number) => ArrayBufferView;

/** Constructors of views; the index is what is encoded. */
export const VIEWS: readonly { name: string; make: ViewMaker; unit: number }[] = [
  { name: "DataView", make: DataView, unit: 1 },
  { name: "Int8Array", make: Int8Array, unit: 1 },
  { name: "Uint8ClampedArray", make: Uint8ClampedArray, unit: 1 },
  { name: "Int16Array", make: Int16Array, unit: 2 },
  { name: "Uint16Array", make: Uint16Array, unit: 2 },
  { name: "Int32Array", make: Int32Array, unit: 4 },
  { name: "Uint32Array", make: Uint32Array, unit: 4 },
  { name: "Float32Array", make: Float32Array, unit: 4 },
  { name: "Float64Array", make: Float64Array, unit: 8 },
  { name: "BigInt64Array", make: BigInt64Array, unit: 8 },
  { name: "BigUint64Array", make: BigUint64Array, unit: 8 },
];

/** Returns a built-in getter, to bypass subclass overrides. */
export function getter(prototype: object, name: string | symbol): (this: unknown) => unknown {
  const get = Object.getOwnPropertyDescriptor(prototype, name)?.get;
  if (get === undefined) throw new Error(`${String(name)} is not a getter of this engine`);
  return get;
}

function viewGetters(prototype: object) {
  return {
    buffer: getter(prototype, "buffer"),
    byteOffset: getter(prototype, "byteOffset"),
    byteLength: getter(prototype, "byteLength"),
  };
}

const typedArrayPrototype: object = Object.getPrototypeOf(Uint8Array.prototype);
const typedArrayTag = getter(typedArrayPrototype, Symbol.toStringTag);
const ofTypedArray = viewGetters(typedArrayPrototype);
const ofDataView = viewGetters(DataView.prototype);

/** The bytes that a view shows, not copied. */
export function bytesIn(view: ArrayBufferView): Uint8Array {
  const name = typedArrayTag.call(view);
  const { buffer, byteOffset, byteLength } = name === undefined ? ofDataView : ofTypedArray;
  const length = byteLength.call(view) as number;
  if (name === "Uint8Array" && (view as Uint8Array).length === length) return view as Uint8Array;
  return new Uint8Array(buffer.call(view) as ArrayBuffer, byteOffset.call(view) as number, length);
}

/** Whether a buffer is detached, or a view is detached or out of bounds. */
export function isDetached(bytes: ArrayBuffer | ArrayBufferView): boolean {
  // These look empty until they are accessed.
  try {
    if (!ArrayBuffer.isView(bytes)) new Uint8Array(bytes, 0, 0);
    else if (typedArrayTag.call(bytes) === undefined) ofDataView.byteLength.call(bytes);
    else if (ofTypedArray.byteLength.call(bytes) === 0) Uint8Array.prototype.at.call(bytes, 0);
    return false;
  } catch {
    return true;
  }
}

/** The number of a view's kind, or -1 for one that is not known. */
export function viewKind(view: ArrayBufferView): number {
  const name: unknown = typedArrayTag.call(view) ?? "DataView";
  return VIEWS.findIndex((kind) => kind.name === name);
}

const BUILT_IN_PROTOTYPES: ReadonlySet<unknown> = new Set([
  Buffer.prototype,
  Uint8Array.prototype,
  ...VIEWS.map(({ make }) => make.prototype),
]);

/** Whether a view is an instance of a built-in class itself, not of a subclass. */
export function isBuiltInView(view: ArrayBufferView): boolean {
  return BUILT_IN_PROTOTYPES.has(Object.getPrototypeOf(view));
}

const LISTED_ELEMENTS_MAX = 128;

/**
 * Whether a view has enumerable properties besides its elements. Listing them takes time for each
 * element, so a long view is compared with a bare one of the same memory, in about a microsecond.
 */
export function hasNamedProperties(view: ArrayBufferView): boolean {
  const { buffer, byteOffset, byteLength } =
    typedArrayTag.call(view) === undefined ? ofDataView : ofTypedArray;
  const { make, unit } = VIEWS[viewKind(view)] ?? { make: Uint8Array as ViewMaker, unit: 1 };
  const length = (byteLength.call(view) as number) / unit;
  if (length <= LISTED_ELEMENTS_MAX && byteLength === ofTypedArray.byteLength)
    return Object.values(view).length > length || symbolProperty(view) !== undefined;
  const bare = new make(buffer.call(view) as ArrayBuffer, byteOffset.call(view) as number, length);
  return !isDeepStrictEqual(view, Object.setPrototypeOf(bare, Object.getPrototypeOf(view)));
}

/** Constructors of errors; the index is what is encoded. */
export const ERRORS: readonly ErrorConstructor[] = [
  Error,
  EvalError,
  RangeError,
  ReferenceError,
  SyntaxError,
  TypeError,
  URIError,
];

/** The number of an error's kind by its name; any other name is a plain Error. */
export function errorKind(name: unknown): number {
  return Math.max(
    0,
    ERRORS.findIndex((kind) => kind.name === name),
  );
}
