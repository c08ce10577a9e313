/**
 * The stored form of entries. It is part of the data format.
 *
 * A *block* holds the entries of one command: time, tag, count and length, and then their encodings.
 * A *run* is the number of its first entry, and then consecutive blocks. Both are Latin-1 strings,
 * which commands neither copy nor decode.
 */
import { Reader } from "../../base/codec/reader.ts";
import { encodePooledWithin, readValue } from "../../base/codec/value.ts";
import {
  digits,
  NUMBER_DIGITS,
  positionOf,
  readDigits,
  TAG_DIGITS,
  TIME_DIGITS,
} from "./position.ts";

/** An entry of a stream, with its position. */
export interface StreamRecord<Entry = unknown> {
  /** An opaque string that sorts in stream order. No other entry of the stream ever has it. */
  readonly position: string;
  readonly entry: Entry;
}

/** The size limit of an encoded entry. */
export const ENTRY_BYTES_MAX: number = 1024 * 1024;
/** The limits of a block, which a single larger entry may exceed. */
export const BLOCK_BYTES_MAX: number = 64 * 1024;
export const BLOCK_ENTRIES_MAX = 1_000;

const COUNT_DIGITS = 2;
const LENGTH_DIGITS = 4;
const COUNT_AT = TIME_DIGITS + TAG_DIGITS;
const LENGTH_AT = COUNT_AT + COUNT_DIGITS;
const HEADER_BYTES = LENGTH_AT + LENGTH_DIGITS;

/** It accepts any byte array. */
const bufferToString: Buffer["toString"] = Buffer.prototype.toString;

/** Returns `null` if the entry is too large. @throws `DATA_CLONE` */
export function encodeEntry(entry: unknown): string | null {
  const bytes = encodePooledWithin(entry, ENTRY_BYTES_MAX);
  return bytes === null ? null : bufferToString.call(bytes, "latin1");
}

export function blockOf(time: string, tag: string, count: number, entries: string): string {
  return time + tag + digits(count, COUNT_DIGITS) + digits(entries.length, LENGTH_DIGITS) + entries;
}

/** The number of entries in the block that starts at `at`. */
export function countOf(text: string, at = 0): number {
  return readDigits(text, at + COUNT_AT, COUNT_DIGITS);
}

/** The position of the last entry of a block whose first has the number `first`. */
export function lastPositionOf(first: number, block: string): string {
  const [time, tag] = [block.slice(0, TIME_DIGITS), block.slice(TIME_DIGITS, COUNT_AT)];
  return positionOf(time, first + countOf(block) - 1, tag);
}

export function runOf(first: number, blocks: readonly string[]): string {
  return digits(first, NUMBER_DIGITS) + blocks.join("");
}

/** The number of a run's first entry. */
export function firstNumberOf(run: string): number {
  return readDigits(run, 0, NUMBER_DIGITS);
}

/** The position of a run's first entry. */
export function firstPositionOf(run: string): string {
  const tagAt = NUMBER_DIGITS + TIME_DIGITS;
  const tag = run.slice(tagAt, NUMBER_DIGITS + COUNT_AT);
  return positionOf(run.slice(NUMBER_DIGITS, tagAt), firstNumberOf(run), tag);
}

/** Adds a run's entries after a position to `records`. Returns the number of its last entry. */
export function decodeRun(run: string, after: string, records: StreamRecord[]): number {
  const reader = new Reader(Buffer.from(run, "latin1"));
  let number = firstNumberOf(run);
  let isPast = false;
  for (let at = NUMBER_DIGITS; at < run.length;) {
    const [time, tag] = [
      run.slice(at, at + TIME_DIGITS),
      run.slice(at + TIME_DIGITS, at + COUNT_AT),
    ];
    const end = number + countOf(run, at);
    reader.at = at + HEADER_BYTES;
    at = reader.at + readDigits(run, at + LENGTH_AT, LENGTH_DIGITS);
    if (!isPast && positionOf(time, end - 1, tag) <= after) number = end;
    for (; number < end; number++) {
      const record = { position: positionOf(time, number, tag), entry: readValue(reader) };
      isPast ||= record.position > after;
      if (isPast) records.push(record);
    }
  }
  return number - 1;
}
