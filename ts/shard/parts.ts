/** Bytes behind their length, and what came of commands, as entries of docs/internals/state.md have them. */
import { writeValue } from "../codec/value.ts";
import { type Writer, writeByte, writeBytes, writeVarint } from "../codec/writer.ts";
import { EncodedResult, Refusal, type Result } from "../machine/machine.ts";

const OUTCOME = { value: 0, failed: 1, rejected: 2 } as const;

/** Begins bytes that stand behind their length; `endPart` writes that. */
export function beginPart(w: Writer): number {
  writeByte(w, 0);
  return w.length;
}

/** Ends what `beginPart` began at this place. */
export function endPart(w: Writer, start: number): void {
  const length = w.length - start;
  if (length < 128) {
    w.bytes[start - 1] = length;
    return;
  }
  // The length takes more than the one byte that nearly all need.
  const more = length < 2 ** 14 ? 1 : length < 2 ** 21 ? 2 : length < 2 ** 28 ? 3 : 4;
  w.reserve(more);
  w.bytes.copyWithin(start + more, start, w.length);
  w.length = start - 1;
  writeVarint(w, length);
  w.length += length;
}

/** Writes bytes behind their length. */
export function writeSized(w: Writer, bytes: Uint8Array): void {
  writeVarint(w, bytes.length);
  writeBytes(w, bytes);
}

/** Writes a value behind its length. */
export function writeSizedValue(w: Writer, value: unknown): void {
  const start = beginPart(w);
  writeValue(w, value);
  endPart(w, start);
}

/** Writes what the caller gets, behind the number of its kind. */
export function writeOutcome(w: Writer, result: Result): void {
  if (result instanceof EncodedResult) {
    writeByte(w, OUTCOME.value);
    writeSized(w, result.bytes);
  } else if (result instanceof Refusal) {
    writeByte(w, result.code === "COMMAND_FAILED" ? OUTCOME.failed : OUTCOME.rejected);
    writeSized(w, Buffer.from(result.message));
  } else {
    writeByte(w, OUTCOME.value);
    writeSizedValue(w, result);
  }
}
