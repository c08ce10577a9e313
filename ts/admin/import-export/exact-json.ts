/**
 * Tagged JSON that preserves every storable value. It adds two tags to those of `admin/json.ts`:
 * `$buffer` for a Buffer, and `$encoded` for the storage encoding of anything that has no tag.
 */

import { encodeValue, Reader, readValue } from "../../base/codec/index.ts";
import { objectKind } from "../../base/codec/kind.ts";
import { TAG } from "../../base/codec/tags.ts";
import { encodeBorrowed } from "../../base/codec/value.ts";
import { RaftKVError } from "../../base/errors.ts";
import { fromExtendedJson, isBase64, toExtendedJson } from "../json.ts";
import type { Json } from "../types.ts";

/** `$bigint` takes up to 1,000 digits. */
const BIGINT_END: bigint = 10n ** 1000n;

/** Converts a key or a decoded value. */
export function toExactJson(value: unknown): Json {
  // Shared and circular references can cross any part, so such a value is encoded as a whole.
  const hasReferences =
    typeof value === "object" && encodeBorrowed(value)[0] === TAG.referencesFollow;
  return hasReferences ? encoded(value) : toExtendedJson(value, encodePart);
}

/** The inverse of `toExactJson`. @throws `INVALID_ARGUMENT`, `DATA_CORRUPTED` */
export function fromExactJson(json: Json): unknown {
  return fromExtendedJson(json, decodeTag);
}

function encodePart(part: object | bigint): Json | undefined {
  if (typeof part === "bigint") {
    return -BIGINT_END < part && part < BIGINT_END ? undefined : encoded(part);
  }
  switch (objectKind(part)) {
    case "plain":
    case "date":
    case "map":
    case "set":
      return undefined;
    case "array":
      return isDense(part as unknown[]) ? undefined : encoded(part);
    case "bytes":
      return Buffer.isBuffer(part) ? { $buffer: part.toString("base64") } : undefined;
    default:
      return encoded(part);
  }
}

/** Whether an array has neither holes nor named properties. */
function isDense(items: readonly unknown[]): boolean {
  const names = Object.keys(items);
  const last = items.length - 1;
  return names.length === items.length && (last < 0 || names[last] === String(last));
}

function encoded(value: unknown): Json {
  return { $encoded: Buffer.from(encodeValue(value)).toString("base64") };
}

function decodeTag(tag: string, json: Json): unknown {
  if (tag !== "$buffer" && tag !== "$encoded") return undefined;
  if (typeof json !== "string" || !isBase64(json)) {
    throw new RaftKVError("INVALID_ARGUMENT", `${tag} must be a string in base64`);
  }
  const bytes = Buffer.from(json, "base64");
  if (tag === "$buffer") return bytes;
  const reader = new Reader(bytes);
  const value = readValue(reader);
  if (value !== undefined && reader.at === bytes.length) return value;
  throw new RaftKVError("INVALID_ARGUMENT", "$encoded does not hold exactly one value");
}
