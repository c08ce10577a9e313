/**
 * Caches the encodings of property names and small Maps' keys. Copying four cached bytes is faster
 * than reading one character.
 */
import { writeText } from "./text.ts";
import type { Writer } from "./writer.ts";

const SLOTS = 512;
const SLOT_WORDS = 8;
/** The longest name that fits in a slot with its tag. */
const LENGTH_MAX = 4 * SLOT_WORDS - 1;
/** Shorter names are faster to encode than to look up. */
const LENGTH_MIN = 3;
/** Only one in this many misses is cached, because the keys of dictionary objects rarely repeat. */
const MISSES_PER_INSERT = 16;

const NAMES: string[] = new Array<string>(SLOTS).fill("");
const WORDS = new Int32Array(SLOTS * SLOT_WORDS);
let missed = 0;

/** Like `writeText`. The name is retained, so it must not be a substring; see `detachString`. */
export function writeName(w: Writer, name: string): void {
  const { length } = name;
  if (length < LENGTH_MIN || length > LENGTH_MAX) {
    writeText(w, name);
    return;
  }
  const slot = (length * 61 + name.charCodeAt(0) * 17 + name.charCodeAt(length - 1)) & (SLOTS - 1);
  w.reserve(4 * (SLOT_WORDS + 1));
  if (NAMES[slot] !== name) {
    missed = (missed + 1) % MISSES_PER_INSERT;
    if (missed === 0) writeAndCache(w, name, slot);
    else writeText(w, name);
    return;
  }
  const { view, length: start } = w;
  for (let word = 0; word <= length >> 2; word++)
    view.setInt32(start + 4 * word, WORDS[slot * SLOT_WORDS + word] as number, true);
  w.length = start + 1 + length;
}

function writeAndCache(w: Writer, name: string, slot: number): void {
  const start = w.length;
  writeText(w, name);
  // Not a Latin-1 string.
  if (w.length !== start + 1 + name.length) return;
  NAMES[slot] = name;
  // Keep stale buffer content out of the last cached word.
  w.view.setInt32(w.length, 0);
  for (let word = 0; word <= name.length >> 2; word++)
    WORDS[slot * SLOT_WORDS + word] = w.view.getInt32(start + 4 * word, true);
}
