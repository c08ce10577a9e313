/** The size limit of the store's keys, which the store and imports into it enforce. */
import { RaftKVError } from "../errors.ts";
import type { Key } from "./key.ts";

/** The limit of Deno KV. No part counts for more here than it does there. */
const KEY_BYTES_MAX = 2048;
const NUMBER_BYTES = 8;

/** Rejects a key that is too long to store. The keyspace checks its type. @throws `INVALID_KEY` */
export function checkKeySize(key: Key): void {
  if (remainingAfter(key, KEY_BYTES_MAX) >= 0) return;
  const message =
    `The key is too long: a store's keys are limited to ${KEY_BYTES_MAX} bytes. ` +
    "Use a shorter key, such as a digest, and keep the long form in the value.";
  throw new RaftKVError("INVALID_KEY", message, { outcome: "not applied" });
}

/** An element adds a byte. Stops once the budget is spent, so an array may contain itself. */
function remainingAfter(part: unknown, budget: number): number {
  if (!Array.isArray(part)) return budget - byteLength(part);
  let remaining = budget;
  for (let at = 0; at < part.length && remaining >= 0; at++) {
    remaining = remainingAfter(part[at], remaining - 1);
  }
  return remaining;
}

function byteLength(part: unknown): number {
  if (typeof part === "string") return Buffer.byteLength(part);
  if (typeof part === "bigint") return part.toString(16).length >> 1;
  if (typeof part === "boolean") return 0;
  return ArrayBuffer.isView(part) ? part.byteLength : NUMBER_BYTES;
}
