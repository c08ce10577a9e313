/** Prints a key in messages. These functions never throw. */
import { isUint8Array } from "node:util/types";
import { SHOWN_CHARACTERS_MAX, shorten } from "./describe.ts";

/** Formats a key for a message, as the tagged JSON that the CLI and the HTTP API read. */
export function describeKey(key: unknown): string {
  try {
    return shorten(keyText(key));
  } catch {
    return "(a key that cannot be shown)";
  }
}

/** Names the keyspace and key of a callback, or its consensus group if there is no key. */
export function describeOwner(name: string, key: unknown): string {
  const owner = JSON.stringify(name);
  return key === undefined ? `group ${owner}` : `keyspace ${owner} on key ${describeKey(key)}`;
}

function keyText(key: unknown): string {
  if (typeof key === "string") return JSON.stringify(key);
  if (typeof key === "bigint") return `{"$bigint":"${key}"}`;
  if (typeof key === "number" && !Number.isFinite(key)) return `{"$number":"${key}"}`;
  if (isUint8Array(key)) {
    return `{"$bytes":"${Buffer.from(key.subarray(0, SHOWN_CHARACTERS_MAX)).toString("base64")}"}`;
  }
  if (!Array.isArray(key)) return String(key);
  // Whatever is left out here would be cut off anyway, with an ellipsis.
  let text = "";
  for (const part of key) {
    if (text.length > SHOWN_CHARACTERS_MAX) break;
    text += `${text === "" ? "" : ", "}${keyText(part)}`;
  }
  return `[${text}]`;
}
