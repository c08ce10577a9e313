/**
 * Writes names of properties, and keys of small Maps. The same few come again and again, so their bytes are kept: to
 * copy four of these takes less time than to look at one character.
 */
import { writeText } from "./text.ts";
import type { Writer } from "./writer.ts";

const SLOTS = 512;
const SLOT_WORDS = 8;
/** With its tag a name of so many characters fills a slot. */
const LENGTH_MAX = 4 * SLOT_WORDS - 1;
/** Shorter ones are written sooner than they are found. */
const LENGTH_MIN = 3;
/** One of so many that are not found is kept: names of an object that serves as a table mostly do not come again. */
const KEPT_EVERY = 16;

const NAMES: string[] = new Array<string>(SLOTS).fill("");
const WORDS = new Int32Array(SLOTS * SLOT_WORDS);
let missed = 0;

/** As `writeText`. The name is kept, so it must not be a part of a long text: see `toKeep`. */
export function writeName(w: Writer, name: string): void {
  const { length } = name;
  if (length < LENGTH_MIN || length > LENGTH_MAX) {
    writeText(w, name);
    return;
  }
  const slot = (length * 61 + name.charCodeAt(0) * 17 + name.charCodeAt(length - 1)) & (SLOTS - 1);
  w.reserve(4 * (SLOT_WORDS + 1));
  if (NAMES[slot] !== name) {
    missed = (missed + 1) % KEPT_EVERY;
    if (missed === 0) writeAndKeep(w, name, slot);
    else writeText(w, name);
    return;
  }
  const { view, length: start } = w;
  for (let word = 0; word <= length >> 2; word++)
    view.setInt32(start + 4 * word, WORDS[slot * SLOT_WORDS + word] as number, true);
  w.length = start + 1 + length;
}

function writeAndKeep(w: Writer, name: string, slot: number): void {
  const start = w.length;
  writeText(w, name);
  // Some of its characters take several bytes.
  if (w.length !== start + 1 + name.length) return;
  NAMES[slot] = name;
  // Else what the writer had there before would go along with the last word.
  w.view.setInt32(w.length, 0);
  for (let word = 0; word <= name.length >> 2; word++)
    WORDS[slot * SLOT_WORDS + word] = w.view.getInt32(start + 4 * word, true);
}
