/**
 * Finds the elements of an `{ each }` field in a value.
 *
 * Replicas do the same on encoded values (`crates/state/src/table/ordered/elements.rs`), and the two
 * must agree on every value.
 */
import { kindOf, objectKind } from "../codec/kind.ts";

/** The elements that one value may have in all the arrays and Sets on a field's path together. */
export const ELEMENTS_MAX = 1_000;

/** Why a path cannot be followed. `within` is the part of the path that leads to the cause. */
export type Blockage =
  | { readonly type: "tooMany" }
  | { readonly type: "closed"; readonly within: string; readonly kind: string };

/**
 * The values at a path, which enters every array and Set that is the value of a property on it.
 * Anything else counts as a single element. Missing and `undefined` ones are left out.
 */
export function elementsAt(value: unknown, path: readonly string[]): unknown[] | Blockage {
  // A store keeps lists and Maps beside its records.
  if (!isObject(value) || objectKind(value) !== "plain") return [];
  let elements: unknown[] = [value];
  let count = 0;
  for (const [depth, name] of path.entries()) {
    const parents = elements;
    elements = [];
    for (const parent of parents) {
      if (!isObject(parent)) continue;
      if (objectKind(parent) !== "plain")
        return { type: "closed", within: path.slice(0, depth).join("."), kind: describe(parent) };
      const child = propertyOf(parent, name);
      const items = itemsOf(child);
      count += items?.length ?? 0;
      if (count > ELEMENTS_MAX) return { type: "tooMany" };
      for (const item of items ?? [child]) if (item !== undefined) elements.push(item);
    }
  }
  return elements;
}

/** Reads one of the properties that the codec stores: the own, enumerable ones. */
export function propertyOf(plain: object, name: string): unknown {
  const isStored = Object.prototype.propertyIsEnumerable.call(plain, name);
  return isStored ? (plain as Record<string, unknown>)[name] : undefined;
}

function isObject(value: unknown): value is object {
  return typeof value === "object" && value !== null;
}

function itemsOf(value: unknown): readonly unknown[] | undefined {
  const kind = isObject(value) && objectKind(value);
  if (kind === "set") return [...Set.prototype.values.call(value)];
  return kind === "array" && isDense(value as unknown[]) ? (value as unknown[]) : undefined;
}

/** Holes can make up for named properties in the count, but then the last name is no index. */
function isDense(items: readonly unknown[]): boolean {
  if (Object.values(items).length !== items.length) return false;
  return !items.includes(undefined) || Object.keys(items).at(-1) === String(items.length - 1);
}

function describe(object: object): string {
  if (!Array.isArray(object)) return kindOf(object);
  return isDense(object) ? "a nested array" : "an array with holes or named properties";
}
