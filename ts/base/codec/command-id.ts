/**
 * Encodes a command's idempotency key, which precedes its argument. Releases without idempotency
 * keys reject such a command as unreadable.
 */
import { type Reader, readByte } from "./reader.ts";
import { TAG } from "./tags.ts";
import { readValue, writeValue } from "./value.ts";
import { type Writer, writeByte } from "./writer.ts";

/** Writes the id of a command, before its argument. */
export function writeCommandId(w: Writer, id: string): void {
  writeByte(w, TAG.commandId);
  writeValue(w, id);
}

/** Reads the tag and the id, leaving the reader at the argument. */
export function readCommandId(r: Reader): string {
  readByte(r);
  return String(readValue(r));
}
