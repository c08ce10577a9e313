/** Validates and copies member data, so that bad data cannot fail a process's shared heartbeat. */

import { deserialize, serialize } from "node:v8";
import { copyWithin, TOO_LARGE } from "../../base/codec/value.ts";
import { invalidOption, isPlainObject, optionError } from "../../base/validation.ts";
import { RaftKVError } from "../../node/core-api.ts";

/** The maximum serialized size of a member's id and data. */
const BYTES_MAX = 2_048;
/** How much larger the data may be before `packArrays` has compacted it. */
const UNPACKED_FACTOR_MAX = 4;
/** Data beyond this size in the codec cannot fit in any form. */
const COPIED_BYTES_MAX: number = 64 * 1024;
/** Values may nest 512 levels, and the room's state adds a few. */
const DEPTH_MAX = 500;

/**
 * Returns a copy of `data` merged over `former`, without `undefined` properties.
 * @throws `INVALID_OPTION` if it is not an object or is too large; `DATA_CLONE` if it cannot be
 *   copied.
 */
export function copyMemberData<Data extends object>(id: string, data: Data, former?: Data): Data {
  if (!isPlainObject(data)) throw invalidOption("The member's data", data, "a plain object");
  try {
    // Throws for an instance with private state, which `serialize` would drop.
    if (copyWithin(data, COPIED_BYTES_MAX) === TOO_LARGE) throw tooLarge();
    const named = Object.entries({ ...former, ...data }).filter(([, value]) => value !== undefined);
    const bytes = serialize([id, Object.fromEntries(named)]);
    let { length } = bytes;
    if (length <= UNPACKED_FACTOR_MAX * BYTES_MAX) {
      const copy = packArrays(deserialize(bytes), new Map(), 0) as [string, Data];
      if (length > BYTES_MAX) length = serialize(copy).length;
      if (length <= BYTES_MAX) return copy[1];
    }
  } catch (cause) {
    if (cause instanceof RaftKVError && cause.code === "INVALID_OPTION") throw cause;
    const message =
      cause instanceof RaftKVError
        ? cause.message
        : "The member's data is nested too deeply or contains a value that cannot be copied, such as a function.";
    throw new RaftKVError("DATA_CLONE", message, { cause, outcome: "not applied" });
  }
  throw tooLarge();
}

function tooLarge(): RaftKVError {
  return optionError(
    `The member's id and data take more than ${BYTES_MAX} bytes, which is the limit. Store larger data under a separate key.`,
  );
}

/**
 * Rebuilds a value's arrays. V8 treats deserialized arrays as sparse and would serialize the index
 * of every item. `known` holds the visited objects.
 * @throws `RangeError` if the value is nested too deeply.
 */
function packArrays(value: unknown, known: Map<object, object>, depth: number): unknown {
  if (typeof value !== "object" || value === null) return value;
  if (known.has(value)) return known.get(value);
  if (depth > DEPTH_MAX) throw new RangeError(`nested more than ${DEPTH_MAX} deep`);
  const own = Array.isArray(value) ? [] : value;
  const inner = (part: unknown) => packArrays(part, known, depth + 1);
  known.set(value, own);
  if (value instanceof Map || value instanceof Set) {
    const entries = [...value.entries()];
    value.clear();
    for (const [key, part] of entries) {
      if (value instanceof Map) value.set(inner(key), inner(part));
      else value.add(inner(part));
    }
  } else if (Array.isArray(value) || isPlainObject(value)) {
    for (const [name, part] of Object.entries(value)) Reflect.set(own, name, inner(part));
    if (Array.isArray(value)) (own as unknown[]).length = value.length;
  }
  return own;
}
