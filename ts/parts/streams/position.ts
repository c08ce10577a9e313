/**
 * The position of an entry: its epoch, its number in the stream and a random tag, each of a fixed
 * width, so that positions sort as strings.
 *
 * The epoch is the shard's time at the append. A restore takes the numbers back but not the time,
 * so later entries sort after the lost ones. The tag keeps them distinct even if the clock is wrong.
 */
import { invalidOption } from "../../base/validation.ts";

export const TIME_DIGITS = 9;
export const NUMBER_DIGITS = 10;
export const TAG_DIGITS = 5;

/** Sorts before every position. */
export const START = "";
/** Sorts after every position. */
export const END = "~";

const POSITION = /^[0-9a-z]{9}-[0-9a-z]{10}-[0-9a-z]{5}$/;

/** A whole number as text that sorts like it. */
export function digits(number: number, width: number): string {
  return number.toString(36).padStart(width, "0");
}

/** The inverse of `digits`, for a part of a text. */
export function readDigits(text: string, at: number, width: number): number {
  let number = 0;
  for (let end = at + width, next = at; next < end; next++) {
    const code = text.charCodeAt(next);
    number = number * 36 + (code < 97 ? code - 48 : code - 87);
  }
  return number;
}

export function positionOf(time: string, number: number, tag: string): string {
  return `${time}-${digits(number, NUMBER_DIGITS)}-${tag}`;
}

/** The position of a later entry of the same append. */
export function positionAfter(first: string, entries: number): string {
  if (entries === 0) return first;
  const [time, tag] = [first.slice(0, TIME_DIGITS), first.slice(-TAG_DIGITS)];
  return positionOf(time, numberOf(first) + entries, tag);
}

/** The entry's number, counted from 1. That of `START` is 0. */
export function numberOf(position: string): number {
  return position === START ? 0 : readDigits(position, TIME_DIGITS + 1, NUMBER_DIGITS);
}

/** When the entry was appended, in Unix milliseconds. */
export function timeOf(position: string): number {
  return readDigits(position, 0, TIME_DIGITS);
}

export function later(a: string, b: string): string {
  return a > b ? a : b;
}

export function earlier(a: string, b: string): string {
  return later(a, b) === a ? b : a;
}

export function isPosition(given: unknown): given is string {
  return typeof given === "string" && POSITION.test(given);
}

/** Validates the option `after`. @throws `INVALID_OPTION` */
export function checkAfter(after: unknown): string {
  if (after === undefined) return START;
  if (isPosition(after)) return after;
  const allowed = "a position from append or read. Omit it to start at the oldest entry";
  throw invalidOption("The option after", after, allowed);
}
