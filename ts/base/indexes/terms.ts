/**
 * Extracts a value's index terms, and encodes them as bytes that sort in index order.
 *
 * Replicas do the same on encoded values (`crates/state/src/table/ordered/terms.rs`), and the two
 * must agree on every value. `docs/internals/formats.md` has the layout.
 */

import { KEY_NESTING_MAX } from "../codec/key.ts";
import { kindOf, objectKind } from "../codec/kind.ts";
import { bytesIn } from "../codec/views.ts";
import type { IndexDefinition } from "./definition.ts";
import { ELEMENTS_MAX, elementsAt, propertyOf } from "./elements.ts";
import { describeField, pathOf, positionOfEach } from "./fields.ts";

/** The encoded size of one term. A string takes its length in UTF-8, plus two. */
export const TERM_BYTES_MAX = 2_050;

/** A field's value in an index. Terms sort like keys, followed by dates and then `null`. */
export type Term = string | number | bigint | boolean | Uint8Array | Date | null | readonly Term[];

/** Why something cannot be a term. */
export class InvalidTerm {
  /** Completes a sentence such as "the field is ...". */
  readonly problem: string;
  /** The field that holds it, if it is part of a value. */
  readonly field: string | undefined;
  /** What is allowed instead, as a sentence. */
  readonly rule: string;

  constructor(problem: string, field?: string, rule = TERMS_ALLOWED) {
    this.problem = problem;
    this.field = field;
    this.rule = rule;
  }
}

/** Says what can be a term, for error messages. */
export const TERMS_ALLOWED: string =
  "A term is a string, a number, a bigint, a boolean, a Uint8Array, a Date, null, or an array of " +
  `these, of at most ${TERM_BYTES_MAX - 2} bytes`;

/** Says where a path can lead, for error messages. */
export const PATHS_ALLOWED: string =
  "A path leads through plain objects, and in an { each } field also through arrays and Sets of them";

/** Says how many elements a key can have, for error messages. */
export const ELEMENTS_ALLOWED: string = `A key has at most ${ELEMENTS_MAX} elements in an index, so spread a longer list over several keys`;

const TOO_LARGE = new InvalidTerm("too large");
const FIRST = { bytes: "\x01", text: "\x02", number: "\x05", array: "\x08", date: "\x09" } as const;
const NULL = "\x0a";
/** Negative and other bigints, and `false` and `true`. */
const TYPES_OF_TWO_TAGS = ["\x03\x04", "\x06\x07"];
const ASCII = /^[\x20-\x7e]*$/;
const float = Buffer.alloc(8);

/** Reads the terms of one index from values. */
export class TermReader {
  readonly index: IndexDefinition;
  /** Whether a value can have an obstacle. */
  readonly hasPaths: boolean;
  /** The paths of the fields that have a single term. */
  private readonly paths: readonly (readonly string[])[];
  /** The `{ each }` field and its position, if there is one. */
  private readonly each: { readonly at: number; readonly path: readonly string[] } | null;

  constructor(index: IndexDefinition) {
    const [paths, at] = [index.fields.map(pathOf), positionOfEach(index)];
    this.index = index;
    this.paths = paths.filter((_, other) => other !== at);
    this.each = at < 0 ? null : { at, path: paths[at] as string[] };
    this.hasPaths = hasPaths(index);
  }

  /**
   * The encoded terms of each entry that a value has in the index, distinct and in ascending order.
   * They are Latin-1 strings, so that `<` and `===` compare them.
   */
  entriesOf(value: unknown): readonly string[] | InvalidTerm {
    const { each } = this;
    const fields = this.paths.map((path) => fieldAt(value, path));
    if (fields.includes(undefined)) return [];
    if (each === null) {
      const terms = this.encode(fields);
      return terms instanceof InvalidTerm ? terms : [terms];
    }
    const elements = elementsOf(value, each.path);
    if (elements instanceof InvalidTerm) return elements;
    const entries = new Set<string>();
    for (const element of elements) {
      const terms = this.encode(fields.toSpliced(each.at, 0, element));
      if (terms instanceof InvalidTerm) return terms;
      entries.add(terms);
    }
    return [...entries].sort();
  }

  /** The entries that no other key may share in a unique index. An invalid value has none. */
  uniqueEntriesOf(value: unknown): string[] {
    const entries = this.entriesOf(value);
    return entries instanceof InvalidTerm ? [] : entries.filter((terms) => !hasNullTerm(terms));
  }

  /** An obstacle, what `entriesOf` would reject, or `null`. Encodes nothing for the common types of terms. */
  check(value: unknown): InvalidTerm | null {
    let isValid = true;
    for (const path of this.paths) {
      const field = fieldAt(value, path);
      if (field === undefined) return this.findObstacle(value);
      isValid &&= isSurelyValid(field);
    }
    if (isValid && this.each !== null) {
      const elements = elementsOf(value, this.each.path);
      isValid = Array.isArray(elements) && elements.every(isSurelyValid);
    }
    if (isValid) return null;
    const entries = this.entriesOf(value);
    return entries instanceof InvalidTerm ? entries : null;
  }

  /**
   * Finds an *obstacle*: an array, a Map or another object that a path cannot enter, and without
   * which the value might be in the index. Replicas and `entriesOf` take such a field for missing.
   * On the path of an `{ each }` field, they take it for an invalid term instead.
   */
  findObstacle(value: unknown): InvalidTerm | null {
    if (!this.hasPaths) return null;
    let found: InvalidTerm | null = null;
    for (const path of this.paths) {
      if (fieldAt(value, path) !== undefined) continue;
      const obstacle = obstacleOn(value, path);
      if (obstacle === null) return null;
      found ??= obstacle;
    }
    if (found === null || this.each === null) return found;
    const elements = elementsOf(value, this.each.path);
    return Array.isArray(elements) && elements.length === 0 ? null : found;
  }

  private encode(fields: readonly unknown[]): string | InvalidTerm {
    let terms = "";
    for (const [at, field] of this.index.fields.entries()) {
      const term = encodeTerm(fields[at]);
      if (term instanceof InvalidTerm) return new InvalidTerm(term.problem, describeField(field));
      terms += term;
    }
    return terms;
  }
}

function elementsOf(value: unknown, path: readonly string[]): unknown[] | InvalidTerm {
  const found = elementsAt(value, path);
  if (Array.isArray(found)) return found;
  const field = describeField({ each: path.join(".") });
  return found.type === "tooMany"
    ? new InvalidTerm("too long", field, ELEMENTS_ALLOWED)
    : new InvalidTerm(
        `inside ${found.within}, which is or has ${found.kind}`,
        field,
        PATHS_ALLOWED,
      );
}

/** Whether one of an index's fields, other than an `{ each }`, is a path into a nested object. */
export function hasPaths({ fields }: IndexDefinition): boolean {
  return fields.some((field) => typeof field === "string" && field.includes("."));
}

/** The value itself is no obstacle, because a store keeps lists and Maps beside its records. */
function obstacleOn(value: unknown, path: readonly string[]): InvalidTerm | null {
  for (let length = 1; length < path.length; length++) {
    const start = path.slice(0, length);
    const part = fieldAt(value, start);
    if (typeof part !== "object" || part === null) return null;
    if (objectKind(part) === "plain") continue;
    const problem = `inside ${start.join(".")}, which is ${kindOf(part)}`;
    return new InvalidTerm(problem, path.join("."), PATHS_ALLOWED);
  }
  return null;
}

/** Only plain objects have fields. */
function fieldAt(value: unknown, path: readonly string[]): unknown {
  let part = value;
  for (const name of path) {
    if (typeof part !== "object" || part === null || objectKind(part) !== "plain") return undefined;
    part = propertyOf(part, name);
  }
  return part;
}

function isSurelyValid(term: unknown): boolean {
  if (typeof term === "string") return 3 * term.length + 2 <= TERM_BYTES_MAX;
  return typeof term === "number" ? !Number.isNaN(term) : typeof term === "boolean" || !term;
}

/** One term's bytes as a Latin-1 string. For a key, they equal its ordered key. */
export function encodeTerm(term: unknown, depth = 0): string | InvalidTerm {
  const encoded = encodeAnySize(term, depth);
  return typeof encoded === "string" && encoded.length > TERM_BYTES_MAX ? TOO_LARGE : encoded;
}

/** The bounds of all encoded terms of the type of the one that `terms` starts with. */
export function boundsOfType(terms: string): { readonly lower: string; readonly upper: string } {
  const first = terms.charAt(0);
  const tags = TYPES_OF_TWO_TAGS.find((it) => it.includes(first)) ?? first;
  const upper = String.fromCharCode(tags.charCodeAt(tags.length - 1) + 1);
  return { lower: tags.charAt(0), upper };
}

/** Whether one of a value's encoded terms is `null`, which exempts the value from uniqueness. */
export function hasNullTerm(terms: string): boolean {
  if (!terms.includes(NULL)) return false;
  let at = 0;
  while (at < terms.length && terms[at] !== NULL) at = endOfTerm(terms, at);
  return at < terms.length;
}

function endOfTerm(terms: string, start: number): number {
  const first = terms[start];
  let at = start + 1;
  if (first === FIRST.number || first === FIRST.date) return at + float.length;
  if (first === "\x03" || first === "\x04") {
    const length = (terms.charCodeAt(at) << 8) | terms.charCodeAt(at + 1);
    return at + 2 + (first === "\x03" ? length ^ 0xffff : length);
  }
  if (first === FIRST.array)
    while (at < terms.length && terms[at] !== "\0") at = endOfTerm(terms, at);
  else if (first === FIRST.bytes || first === FIRST.text)
    while (at < terms.length && (terms[at] !== "\0" || terms[at + 1] === "\xff")) at++;
  else return at;
  return at + 1;
}

function encodeAnySize(term: unknown, depth: number): string | InvalidTerm {
  if (typeof term === "string")
    return term.length > TERM_BYTES_MAX ? TOO_LARGE : escaped(FIRST.text, wtf8(term));
  if (typeof term === "number") return encodeFloat(FIRST.number, term, "NaN");
  if (typeof term === "boolean") return term ? "\x07" : "\x06";
  if (typeof term === "bigint") return encodeBigint(term);
  if (term === null) return NULL;
  const kind = typeof term === "object" ? objectKind(term) : undefined;
  if (kind === "array") return encodeArray(term as unknown[], depth);
  if (kind === "date")
    return encodeFloat(FIRST.date, Date.prototype.getTime.call(term), "an invalid Date");
  if (kind !== "bytes") return new InvalidTerm(kindOf(term));
  const bytes = bytesIn(term as Uint8Array);
  if (bytes.length > TERM_BYTES_MAX) return TOO_LARGE;
  return escaped(FIRST.bytes, Buffer.from(bytes).toString("latin1"));
}

function encodeArray(items: readonly unknown[], depth: number): string | InvalidTerm {
  if (depth === KEY_NESTING_MAX)
    return new InvalidTerm(`an array nested more than ${KEY_NESTING_MAX} deep`);
  let encoded: string = FIRST.array;
  for (let at = 0; at < items.length; at++) {
    const item = encodeTerm(items[at], depth + 1);
    if (item instanceof InvalidTerm)
      return item === TOO_LARGE ? item : new InvalidTerm(`an array with ${item.problem}`);
    encoded += item;
    if (encoded.length > TERM_BYTES_MAX) return TOO_LARGE;
  }
  const isDense = Object.keys(items).length === items.length;
  return isDense ? `${encoded}\0` : new InvalidTerm("an array with named properties");
}

function encodeFloat(first: string, value: number, ifNaN: string): string | InvalidTerm {
  if (Number.isNaN(value)) return new InvalidTerm(ifNaN);
  float.writeDoubleBE(value < 0 ? value : -Math.abs(value));
  return first + (value < 0 ? inverted(float) : float).toString("latin1");
}

function encodeBigint(value: bigint): string | InvalidTerm {
  const digits = value === 0n ? "" : (value < 0n ? -value : value).toString(16);
  const length = Math.ceil(digits.length / 2);
  if (length > TERM_BYTES_MAX) return TOO_LARGE;
  const hex = length.toString(16).padStart(4, "0") + digits.padStart(2 * length, "0");
  const bytes = Buffer.from(hex, "hex");
  return value < 0n
    ? `\x03${inverted(bytes).toString("latin1")}`
    : `\x04${bytes.toString("latin1")}`;
}

function inverted(bytes: Buffer): Buffer {
  return Buffer.from(bytes.map((byte) => ~byte));
}

function escaped(first: string, bytes: string): string {
  return `${first}${bytes.replaceAll("\0", "\0\xff")}\0`;
}

/** UTF-8, in which a lone surrogate takes three bytes like its neighbouring code points. */
function wtf8(text: string): string {
  if (ASCII.test(text)) return text;
  const parts = text.split(/(\p{Surrogate})/u).map((part, at) => {
    if (at % 2 === 0) return Buffer.from(part).toString("latin1");
    const unit = part.charCodeAt(0);
    return String.fromCharCode(0xed, 0x80 | ((unit >> 6) & 0x3f), 0x80 | (unit & 0x3f));
  });
  return parts.join("");
}
