/**
 * Encodes strings. The encoding depends only on the characters, not on V8's representation, so
 * equal strings have equal bytes.
 *
 * It writes whole words, which takes fewer instructions than writing bytes.
 */

import { corrupted, type Reader, readLength, take } from "./reader.ts";
import { SHORT_TEXT, SHORT_TEXT_MAX, TAG } from "./tags.ts";
import { type Writer, writeByte, writeVarint } from "./writer.ts";

// For a one-byte V8 string, this test fails immediately without a scan.
const ABOVE_LATIN1 = /[\u0100-\uffff]/;
const LONE_SURROGATE = /\p{Surrogate}/u;
/** From this length on the native copy is faster than a loop. */
const NATIVE_FROM = 48;
/** The same for reading. */
const NATIVE_READ_FROM = 17;
/** This many characters take at most 127 bytes of UTF-8, so the length fits in one byte. */
const WIDE_LOOP_MAX = 42;
const { fromCharCode } = String;
/** It accepts any byte array. Wrapping one in a Buffer would take longer than decoding a short string. */
const bufferToString: Buffer["toString"] = Buffer.prototype.toString;
const strictUtf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** Writes a text with its tag. */
export function writeText(w: Writer, text: string): void {
  const length = text.length;
  if (length > SHORT_TEXT_MAX) {
    writeLongText(w, text);
    return;
  }
  w.reserve(length + 1);
  const start = w.length;
  w.bytes[start] = SHORT_TEXT | length;
  if (length < NATIVE_FROM ? putLatin1(w.view, start + 1, text) : putNatively(w, start + 1, text))
    w.length = start + 1 + length;
  else writeWideText(w, text);
}

/** Writes one byte per character, four at a time. Returns `false` if the string is not Latin-1. */
function putLatin1(view: DataView, start: number, text: string): boolean {
  const { length } = text;
  let all = 0;
  let at = 0;
  for (; at + 4 <= length; at += 4) {
    const a = text.charCodeAt(at);
    const b = text.charCodeAt(at + 1);
    const c = text.charCodeAt(at + 2);
    const d = text.charCodeAt(at + 3);
    all |= a | b | c | d;
    view.setInt32(start + at, a | (b << 8) | (c << 16) | (d << 24), true);
  }
  for (; at < length; at++) {
    const code = text.charCodeAt(at);
    all |= code;
    view.setUint8(start + at, code);
  }
  return all <= 0xff;
}

function putNatively(w: Writer, start: number, text: string): boolean {
  if (ABOVE_LATIN1.test(text)) return false;
  w.text.write(text, start, text.length, "latin1");
  return true;
}

function writeLongText(w: Writer, text: string): void {
  // Before the text is flattened and scanned, in case it exceeds the writer's limit.
  w.reserve(text.length);
  if (ABOVE_LATIN1.test(text)) {
    writeWideText(w, text);
    return;
  }
  writeByte(w, TAG.latin1);
  writeVarint(w, text.length);
  w.reserve(text.length);
  w.text.write(text, w.length, text.length, "latin1");
  w.length += text.length;
}

/** Faster than three native calls. Returns `false`, appending nothing, if there are surrogates. */
function writeShortUtf8(w: Writer, text: string): boolean {
  w.reserve(2 + 3 * text.length);
  const { bytes, length: start } = w;
  let at = start + 2;
  for (let i = 0; i < text.length; i++) {
    const code = text.charCodeAt(i);
    if (code < 0x80) {
      bytes[at++] = code;
      continue;
    }
    if (code < 0x800) {
      bytes[at++] = 0xc0 | (code >> 6);
    } else {
      if ((code & 0xf800) === 0xd800) return false;
      bytes[at++] = 0xe0 | (code >> 12);
      bytes[at++] = 0x80 | ((code >> 6) & 0x3f);
    }
    bytes[at++] = 0x80 | (code & 0x3f);
  }
  bytes[start] = TAG.utf8;
  bytes[start + 1] = at - start - 2;
  w.length = at;
  return true;
}

function writeWideText(w: Writer, text: string): void {
  if (text.length <= WIDE_LOOP_MAX && writeShortUtf8(w, text)) return;
  if (LONE_SURROGATE.test(text)) {
    writeByte(w, TAG.utf16);
    writeVarint(w, text.length);
    w.reserve(text.length * 2);
    w.text.write(text, w.length, text.length * 2, "utf16le");
    w.length += text.length * 2;
    return;
  }
  const length = Buffer.byteLength(text, "utf8");
  writeByte(w, TAG.utf8);
  writeVarint(w, length);
  w.reserve(length);
  w.text.write(text, w.length, length, "utf8");
  w.length += length;
}

/** From this length on, a V8 substring references its parent instead of being copied. */
const SLICED_STRING_LENGTH_MIN = 13;

/**
 * Copies a string that will be retained; other values pass through. A substring would keep its
 * parent, such as a request body, in memory.
 */
export function detachString<T>(value: T): T {
  if (typeof value !== "string" || value.length < SLICED_STRING_LENGTH_MIN) return value;
  // Slicing flattens the concatenation into a new string.
  return ` ${value}`.slice(1) as T;
}

/** Whether a tag starts a string. */
export function isTextTag(tag: number): boolean {
  return tag >= SHORT_TEXT || (tag >= TAG.latin1 && tag <= TAG.utf16);
}

/** Reads the string that follows a tag. */
export function readText(r: Reader, tag: number): string {
  if (tag >= SHORT_TEXT) {
    const length = tag & SHORT_TEXT_MAX;
    const at = r.at;
    const end = at + length;
    if (end > r.bytes.length) throw corrupted("a text ends too early", at);
    r.at = end;
    return length < NATIVE_READ_FROM
      ? latin1(r.bytes, at, length)
      : bufferToString.call(r.bytes, "latin1", at, end);
  }
  if (tag === TAG.latin1) {
    const length = readLength(r, 1);
    const at = take(r, length);
    return bufferToString.call(r.bytes, "latin1", at, at + length);
  }
  if (tag === TAG.utf8) {
    const length = readLength(r, 1);
    const at = take(r, length);
    try {
      return strictUtf8.decode(r.bytes.subarray(at, at + length));
    } catch (error) {
      throw corrupted("a text is not UTF-8", at, error);
    }
  }
  if (tag === TAG.utf16) {
    const length = readLength(r, 2) * 2;
    const at = take(r, length);
    return bufferToString.call(r.bytes, "utf16le", at, at + length);
  }
  throw corrupted("a text is missing", r.at);
}

// One call with all characters makes a flat string in one step; it is several times faster than
// joining characters or crossing into native code.
function latin1(b: Uint8Array, at: number, length: number): string {
  switch (length) {
    case 0:
      return "";
    case 1:
      return fromCharCode(b[at] as number);
    case 2:
      return fromCharCode(b[at] as number, b[at + 1] as number);
    case 3:
      return fromCharCode(b[at] as number, b[at + 1] as number, b[at + 2] as number);
    case 4:
      return fromCharCode(
        b[at] as number,
        b[at + 1] as number,
        b[at + 2] as number,
        b[at + 3] as number,
      );
    default:
      return latin1Middle(b, at, length);
  }
}

function latin1Middle(b: Uint8Array, at: number, length: number): string {
  switch (length) {
    case 5:
      return fromCharCode(
        b[at] as number,
        b[at + 1] as number,
        b[at + 2] as number,
        b[at + 3] as number,
        b[at + 4] as number,
      );
    case 6:
      return fromCharCode(
        b[at] as number,
        b[at + 1] as number,
        b[at + 2] as number,
        b[at + 3] as number,
        b[at + 4] as number,
        b[at + 5] as number,
      );
    case 7:
      return fromCharCode(
        b[at] as number,
        b[at + 1] as number,
        b[at + 2] as number,
        b[at + 3] as number,
        b[at + 4] as number,
        b[at + 5] as number,
        b[at + 6] as number,
      );
    case 8:
      return fromCharCode(
        b[at] as number,
        b[at + 1] as number,
        b[at + 2] as number,
        b[at + 3] as number,
        b[at + 4] as number,
        b[at + 5] as number,
        b[at + 6] as number,
        b[at + 7] as number,
      );
    case 9:
      return fromCharCode(
        b[at] as number,
        b[at + 1] as number,
        b[at + 2] as number,
        b[at + 3] as number,
        b[at + 4] as number,
        b[at + 5] as number,
        b[at + 6] as number,
        b[at + 7] as number,
        b[at + 8] as number,
      );
    default:
      // V8 flattens concatenations below 13 characters at once, and longer ones lazily.
      return latin1Middle(b, at, 8) + latin1(b, at + 8, length - 8);
  }
}

const INTERN_SLOTS = 512;
const INTERNED_NAME_LENGTH_MAX = 24;
/** The length up to which `JSON.parse` also interns strings. */
const INTERNED_VALUE_LENGTH_MAX = 10;
const names: string[] = new Array<string>(INTERN_SLOTS).fill("");
const values: string[] = new Array<string>(INTERN_SLOTS).fill("");

/** Reads a property name, interning short ones. */
export function readPropertyName(r: Reader, tag: number): string {
  return tag > SHORT_TEXT && tag <= SHORT_TEXT + INTERNED_NAME_LENGTH_MAX
    ? readInterned(r, tag, names)
    : readText(r, tag);
}

/** Reads a short string value. Interning very short ones, which often repeat, halves GC work. */
export function readShortValue(r: Reader, tag: number): string {
  return tag > SHORT_TEXT && tag <= SHORT_TEXT + INTERNED_VALUE_LENGTH_MAX
    ? readInterned(r, tag, values)
    : readText(r, tag);
}

function readInterned(r: Reader, tag: number, texts: string[]): string {
  const length = tag & SHORT_TEXT_MAX;
  const bytes = r.bytes;
  const at = r.at;
  if (at + length > bytes.length) return readText(r, tag);
  const first = bytes[at] as number;
  const last = bytes[at + length - 1] as number;
  const slot = (length * 31 + first * 7 + last * 13) & (INTERN_SLOTS - 1);
  const cached = texts[slot] as string;
  if (cached.length === length) {
    let i = 0;
    while (i < length && cached.charCodeAt(i) === bytes[at + i]) i++;
    if (i === length) {
      r.at = at + length;
      return cached;
    }
  }
  const text = readText(r, tag);
  texts[slot] = text;
  return text;
}
