/**
 * Detects class instances whose content is not in their enumerable properties, so that a copy would
 * lose it. Private fields have no reflection API: they are found in the source text of the class.
 */

import { EventEmitter } from "node:events";
import { types } from "node:util";

/** Facts about a class and its base classes. */
interface ClassTraits {
  /** It is built in or comes from an addon. */
  readonly isNative: boolean;
  /** Nothing tells a cache from content, so every private field counts. */
  readonly hasPrivateFields: boolean;
}

const NO_TRAITS: ClassTraits = { isNative: false, hasPrivateFields: false };

/**
 * `this.#name`, or its form after TypeScript, Babel, SWC or esbuild has compiled it to a WeakMap.
 * Private methods hold no state. TypeScript marks their calls with `"m"`.
 */
const FIELD_ACCESS =
  /this\.#[\w$]+(?![\w$(])|private_?(?:field_?)?get\w*\)?\((?![^()]*"m")|\.get\(this\)/i;

/** The declaration of a private instance field, unless it only looks like one. */
const FIELD_DECLARATION = /(?<!static\s+|[.'"`])#[\w$]+(?=\s*[=;}\n])/g;

/** Symbols that hold no content: the class's name, and the listeners of Node.js's base classes. */
const BOOKKEEPING: ReadonlySet<PropertyKey> = new Set([
  Symbol.toStringTag,
  ...Object.getOwnPropertySymbols(new EventTarget()),
  ...Object.getOwnPropertySymbols(new EventEmitter()),
]);

const traitsByPrototype = new WeakMap<object, ClassTraits>();

/** Exempts an internal class whose private fields are only bookkeeping. */
export function ignorePrivateFields({ prototype }: { readonly prototype: object }): void {
  traitsByPrototype.set(prototype, NO_TRAITS);
}

/** Whether an object's class, or one of its base classes, has private fields. */
export function hasPrivateFields(instance: object): boolean {
  return traitsOf(Object.getPrototypeOf(instance)).hasPrivateFields;
}

/** Whether copying the enumerable properties of a class instance would lose any of its content. */
export function hasPrivateState(instance: object): boolean {
  const traits = traitsOf(Object.getPrototypeOf(instance));
  if (traits.hasPrivateFields || (traits.isNative && types.isProxy(instance))) return true;
  const copied = Object.keys(instance);
  const all = Reflect.ownKeys(instance);
  if (copied.length > 0)
    return all.length > copied.length && extraProperty(instance, copied) !== undefined;
  // The copy would be `{}`, which is right only for an instance without any state.
  if (traits.isNative || all.length > 0) return true;
  return "toJSON" in instance && JSON.stringify(instance) !== "{}";
}

/** Finds an own property that holds data and is not among those that are `stored`. */
export function extraProperty(
  object: object,
  stored: readonly PropertyKey[],
): string | symbol | undefined {
  // The first properties of a boxed string are its characters.
  const skipped = types.isStringObject(object) ? object.length : 0;
  return Reflect.ownKeys(object).find(
    (name, at) => at >= skipped && !stored.includes(name) && holdsData(object, name),
  );
}

/** Whether an object has no own properties at all. */
export function isBare(object: object): boolean {
  return Reflect.ownKeys(object).length === 0;
}

/** Finds data that an array has under a symbol or a non-enumerable name. */
export function hiddenProperty(array: readonly unknown[]): string | symbol | undefined {
  const isStored = (name: string | symbol) =>
    typeof name === "string" &&
    (name === "length" || Object.prototype.propertyIsEnumerable.call(array, name));
  return Reflect.ownKeys(array).find((name) => !isStored(name) && holdsData(array, name));
}

/** Finds an enumerable symbol that holds data. Libraries hide their own marks from enumeration. */
export function symbolProperty(object: object): symbol | undefined {
  const symbols = Object.getOwnPropertySymbols(object);
  if (symbols.length === 0) return undefined;
  // It looks like a plain object, but its length and its iterator are hidden.
  if (types.isArgumentsObject(object)) return Symbol.iterator;
  return symbols.find(
    (name) => Object.prototype.propertyIsEnumerable.call(object, name) && holdsData(object, name),
  );
}

function holdsData(object: object, name: string | symbol): boolean {
  if (BOOKKEEPING.has(name)) return false;
  const { get, value } = Object.getOwnPropertyDescriptor(object, name) ?? {};
  return get !== undefined || (value !== undefined && typeof value !== "function");
}

/** Whether a function is implemented in native code. */
export function isNative(fn: unknown): boolean {
  return sourceOf(fn).endsWith("{ [native code] }");
}

function traitsOf(prototype: object): ClassTraits {
  const known = traitsByPrototype.get(prototype);
  if (known !== undefined) return known;
  const parent: object | null = Object.getPrototypeOf(prototype);
  if (parent === null) return NO_TRAITS;
  const base = traitsOf(parent);
  const members = new Map(Object.entries(Object.getOwnPropertyDescriptors(prototype)));
  const descriptors = [...members.values()];
  // Some built-in prototypes, such as that of a segmenter's result, have only methods.
  const marker = members.get("constructor") ?? descriptors[0];
  const traits: ClassTraits = {
    isNative: base.isNative || isNative(marker?.value),
    hasPrivateFields:
      base.hasPrivateFields ||
      descriptors.some(({ get, value }) => usesPrivateField(sourceOf(get ?? value))),
  };
  traitsByPrototype.set(prototype, traits);
  return traits;
}

/** A field may also be read from a receiver other than `this`, as in `other?.#name`. */
function usesPrivateField(source: string): boolean {
  if (FIELD_ACCESS.test(source)) return true;
  return source.match(FIELD_DECLARATION)?.some((name) => source.includes(`.${name}`)) === true;
}

function sourceOf(fn: unknown): string {
  return typeof fn === "function" ? Function.prototype.toString.call(fn) : "";
}
