/** Validates a callback's return value before it becomes state. */
import { describePath, nameInPath } from "./encoder.ts";
import { describeUnclonable, hasMethods, isPrimitive, kindOf, objectKind } from "./kind.ts";
import { validateEncodable } from "./value.ts";

/** Elements of a value mutated in place that are validated before it is stored. */
export const STORABLE_PARTS_CHECKED = 32;

/** The value contains a class instance with methods, so a plain copy must be stored instead. */
export const HAS_METHODS: unique symbol = Symbol("has methods");

/**
 * Returns a description of the first unstorable part, `HAS_METHODS`, or `null`. Methods must be
 * stripped at once, because a replica restored from a snapshot would not have them.
 *
 * If `value` is the same object as `before`, only its first parts are checked, breadth first, so
 * that a small in-place change to a large value stays cheap.
 */
export function checkStorable(
  value: unknown,
  before?: unknown,
): string | null | typeof HAS_METHODS {
  if (typeof value !== "object") {
    return typeof value === "function" || typeof value === "symbol"
      ? `the value is ${kindOf(value)}`
      : null;
  }
  if (value === null) return null;
  // Building paths costs more than the check, so they are built only after a failure.
  const isWhole = value !== before;
  const found = findUnstorable(value, null, isWhole);
  return typeof found === "string" ? findUnstorable(value, [""], isWhole) : found;
}

/** Performs the check. The message has a valid path only if `paths` is given. */
function findUnstorable(
  value: object,
  paths: string[] | null,
  isWhole: boolean,
): string | null | typeof HAS_METHODS {
  const queue: unknown[] = [value];
  let found: null | typeof HAS_METHODS = null;
  try {
    for (let i = 0; i < queue.length; i++) {
      const part = queue[i];
      if (isPrimitive(part)) continue;
      const kind = typeof part === "object" ? objectKind(part as object) : "unclonable";
      if (kind === "unclonable") {
        return `${describePath(paths?.[i] ?? "")} is ${describeUnclonable(part)}`;
      }
      if (kind === "plain" && hasMethods(part as object)) found = HAS_METHODS;
      addParts(part as object, kind, paths?.[i] ?? "", queue, paths);
    }
  } catch {
    return "the value cannot be read: a getter or a Proxy throws";
  }
  const fault = isWhole && queue.length >= STORABLE_PARTS_CHECKED ? validateEncodable(value) : null;
  return fault ?? found;
}

/** Queues an object's children, and optionally their paths, up to `partsMax` in total. */
export function addParts(
  part: object,
  kind: string,
  path: string,
  queue: unknown[],
  paths: string[] | null,
  partsMax = STORABLE_PARTS_CHECKED,
): void {
  if (kind === "array") {
    const items = part as readonly unknown[];
    for (let i = 0; i < items.length && queue.length < partsMax; i++) {
      queue.push(items[i]);
      paths?.push(`${path}[${i}]`);
    }
  } else if (kind === "map") {
    let i = 0;
    // Bypass overridden methods, which may track access.
    const entries = Map.prototype.entries.call(part) as MapIterator<[unknown, unknown]>;
    for (const [key, value] of entries) {
      if (queue.length >= partsMax) return;
      queue.push(key, value);
      paths?.push(`${path}<key ${i}>`, `${path}<value ${i}>`);
      i++;
    }
  } else if (kind === "set") {
    let i = 0;
    for (const member of part as Set<unknown>) {
      if (queue.length >= partsMax) return;
      queue.push(member);
      paths?.push(`${path}<member ${i++}>`);
    }
  } else if (kind === "plain") {
    for (const name in part) {
      if (queue.length >= partsMax) return;
      // biome-ignore lint/suspicious/noPrototypeBuiltins: V8 knows the answer in this loop, but not that of `hasOwn`
      if (!Object.prototype.hasOwnProperty.call(part, name)) continue;
      queue.push((part as Record<string, unknown>)[name]);
      paths?.push(path + nameInPath(name));
    }
  }
}
