/**
 * Detects class instances whose content is not in their enumerable properties, so that a copy would
 * lose it. Private fields have no reflection API: they are found in the source text of the class.
 */

import { types } from "node:util";

/** Facts about a class and its base classes. */
interface ClassTraits {
  /** It is built in or comes from an addon. */
  readonly isNative: boolean;
  readonly hasPrivateFields: boolean;
  /** A getter or `toJSON` returns a private field, which is therefore content and not a cache. */
  readonly exposesPrivateFields: boolean;
}

const NO_TRAITS: ClassTraits = {
  isNative: false,
  hasPrivateFields: false,
  exposesPrivateFields: false,
};

/** `this.#name`, or its form after TypeScript, Babel, SWC or esbuild has compiled it to a WeakMap. */
const FIELD_ACCESS = /this\.#[\w$]+(?![\w$(])|private_?(?:field_?)?get\w*\)?\(|\.get\(this\)/i;
/** A function that starts by returning a private field, other than a lazily computed one. */
const FIELD_GETTER = new RegExp(
  `^[^{]*\\{\\s*return[\\s\\w.[]*(?:${FIELD_ACCESS.source})(?!\\s*(?:\\?\\?|\\|\\|))`,
  "i",
);

const traitsByPrototype = new WeakMap<object, ClassTraits>();

/** Whether copying the enumerable properties of a class instance would lose its content. */
export function hasPrivateState(instance: object): boolean {
  const traits = traitsOf(Object.getPrototypeOf(instance));
  if (traits.exposesPrivateFields || (traits.isNative && types.isProxy(instance))) return true;
  for (const name in instance) if (Object.hasOwn(instance, name)) return false;
  // The copy would be `{}`, which is right only for an instance without any state.
  if (traits.isNative || traits.hasPrivateFields) return true;
  if (Reflect.ownKeys(instance).length > 0) return true;
  return "toJSON" in instance && JSON.stringify(instance) !== "{}";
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
  const traits: ClassTraits = {
    isNative: base.isNative || isNative(members.get("constructor")?.value),
    hasPrivateFields:
      base.hasPrivateFields ||
      descriptors.some(({ get, value }) => FIELD_ACCESS.test(sourceOf(get ?? value))),
    exposesPrivateFields:
      base.exposesPrivateFields ||
      FIELD_ACCESS.test(sourceOf(members.get("toJSON")?.value)) ||
      descriptors.some(({ get }) => FIELD_GETTER.test(sourceOf(get))),
  };
  traitsByPrototype.set(prototype, traits);
  return traits;
}

function sourceOf(fn: unknown): string {
  return typeof fn === "function" ? Function.prototype.toString.call(fn) : "";
}
