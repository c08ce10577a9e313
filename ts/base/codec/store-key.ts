/** The size limit of the store's keys, which the store and imports into it enforce. */
import { RaftKVError } from "../errors.ts";
import type { Key } from "./key.ts";

/**
 * Lower than a keyspace's limit, so that every stored key fits a 2 KiB entry of an ordered index
 * even if each byte needs escaping.
 */
const KEY_BYTES_MAX = 1024;
const NUMBER_BYTES = 8;

/** Rejects a key that is too long to store. The keyspace checks its type. @throws `INVALID_KEY` */
export function checkKeySize(key: Key): void {
  if (remainingAfter(key, KEY_BYTES_MAX) >= 0) return;
  const message =
    `The key is too long: a store's keys are limited to ${KEY_BYTES_MAX} bytes. ` +
    "Use a shorter key, such as a digest, and keep the long form in the value.";
  throw new RaftKVError("INVALID_KEY", message, { outcome: "not applied" });
}

/** Stops once the budget is spent, so it also ends for an array that contains itself. */
function remainingAfter(part: unknown, budget: number): number {
  let remaining = budget - 1;
  if (!Array.isArray(part)) return remaining - byteLength(part);
  for (let at = 0; at < part.length && remaining >= 0; at++) {
    remaining = remainingAfter(part[at], remaining);
  }
  return remaining;
}

function byteLength(part: unknown): number {
  if (typeof part === "string") return Buffer.byteLength(part);
  if (typeof part === "bigint") return NUMBER_BYTES + Math.ceil(part.toString(16).length / 2);
  return ArrayBuffer.isView(part) ? part.byteLength : NUMBER_BYTES;
}
