/**
 * Stores an error's name if it is not that of a built-in class. The layout of `TAG.error` has no
 * field for it, so it is the last line of the stack, where 0.4.0 reads it as part of the stack. The
 * mark of such a stack is `TAG.utf16` with a length that is padded with a final zero byte.
 */
import { corrupted, type Reader } from "./reader.ts";
import { TAG } from "./tags.ts";
import { type Writer, writeByte, writeBytes, writePaddedVarint } from "./writer.ts";

const LABEL = "    name: ";

/** Writes an error's stack together with its name. */
export function writeNamedStack(w: Writer, stack: string | undefined, name: string): void {
  const text = `${stack === undefined ? "" : `${stack}\n`}${LABEL}${JSON.stringify(name)}`;
  writeByte(w, TAG.utf16);
  writePaddedVarint(w, text.length);
  writeBytes(w, Buffer.from(text, "utf16le"));
}

/** Whether the stack that is about to be read has the mark. */
export function isNamedStack({ bytes, at }: Reader): boolean {
  if (bytes[at] !== TAG.utf16) return false;
  let last = at + 1;
  while ((bytes[last] ?? 0) >= 0x80) last++;
  return last > at + 1 && bytes[last] === 0;
}

/** Splits the text of a marked stack. Throws if it has no name. */
export function splitNamedStack(
  r: Reader,
  text: string,
): [stack: string | undefined, name: string] {
  const end = text.lastIndexOf("\n");
  const name: unknown = JSON.parse(text.slice(end + 1 + LABEL.length));
  if (typeof name !== "string") throw corrupted("an error's name is no text", r.at);
  return [end < 0 ? undefined : text.slice(0, end), name];
}
