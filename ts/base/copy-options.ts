/** Copies the options and keys that a call reads only after it has returned. */
import { isUint8Array } from "node:util/types";

/**
 * Deep-copies object literals, arrays and byte arrays. Instances such as signals and policies stay
 * as they are. So does input that cannot be read, which the call's own validation then reports.
 */
export function copyOptions<T>(given: T): T {
  try {
    return copyPart(given, new Map()) as T;
  } catch {
    return given;
  }
}

function copyPart(part: unknown, copies: Map<object, object>): unknown {
  if (typeof part !== "object" || part === null) return part;
  if (isUint8Array(part)) return Uint8Array.prototype.slice.call(part);
  const known = copies.get(part);
  if (known !== undefined) return known;
  const prototype: object | null = Object.getPrototypeOf(part);
  // `Object.prototype` differs between realms.
  const isLiteral = prototype === null || Object.getPrototypeOf(prototype) === null;
  if (!isLiteral && !Array.isArray(part)) return part;
  const copy: object = Array.isArray(part) ? new Array(part.length) : Object.create(prototype);
  copies.set(part, copy);
  for (const name of Array.isArray(part) ? Object.keys(part) : Reflect.ownKeys(part)) {
    const value = copyPart(Reflect.get(part, name), copies);
    const enumerable = Object.prototype.propertyIsEnumerable.call(part, name);
    Object.defineProperty(copy, name, { value, enumerable, writable: true, configurable: true });
  }
  return copy;
}
