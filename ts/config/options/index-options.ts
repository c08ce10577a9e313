/** Options that select the entries of a declared index. */
import { RaftKVError } from "../../base/errors.ts";
import {
  boundsOfType,
  encodeTerm,
  hasNullTerm,
  InvalidTerm,
  TERMS_ALLOWED,
  type Term,
} from "../../base/indexes/terms.ts";
import { invalidOption, optionError } from "../../base/validation.ts";
import type { KeyBounds } from "../../shard/protocol/requests.ts";
import type { CallOptions } from "./call-options.ts";

/**
 * Selects the entries of an index. Each selector is an array with terms for the index's first
 * fields. All given conditions apply. A range with only `start` or only `end` covers the terms of
 * that bound's type, in the field after the `prefix`.
 */
export interface IndexRangeOptions<Terms = readonly Term[]> extends CallOptions {
  /** Selects the entries whose first terms equal these. It may be left out, but not `undefined`. */
  readonly prefix?: Terms;
  /** The lowest terms, inclusive. They begin with the `prefix`, if there is one. */
  readonly start?: Terms | undefined;
  /** The upper bound, exclusive. It begins with the `prefix`, if there is one. */
  readonly end?: Terms | undefined;
}

/** Selects the entries of an index, and their pages. */
export interface IndexListOptions<Terms = readonly Term[]> extends IndexRangeOptions<Terms> {
  /** Lists from the highest terms to the lowest. Default false. */
  readonly reverse?: boolean | undefined;
  /** For `list`, the page size: 1 to 1,000, default 100. For `entries`, the total: default all. */
  readonly limit?: number | undefined;
  /** Continues after an earlier page with the same `prefix` and `reverse`. */
  readonly cursor?: string | undefined;
}

/** The argument of `get`: a term for each field. One term may be passed without the array. */
export type ExactTerms<Terms> = Terms extends readonly [infer Only]
  ? readonly [NonNullable<Only>] | Exclude<NonNullable<Only>, readonly unknown[]>
  : readonly Term[] extends Terms
    ? NonNullable<Term>
    : Terms extends readonly []
      ? never
      : Terms;

/** The index that a plan reads, before its name is resolved. */
export interface IndexSelector {
  readonly name: string;
  /** The most terms that a selector has. */
  readonly terms: number;
  /** Set by the admin tools, which take the stored definition whatever this process has declared. */
  readonly isOperator?: boolean;
  /** Whether the terms must identify at most one key. */
  readonly isExact?: true;
}

/** @internal The entries of the keys that an index cannot hold. All other entries sort lower. */
export const INVALID_ENTRIES: KeyBounds = { lower: "\xfe", upper: "\xff" };

/**
 * @internal The entries that selectors choose, and `within` those of the prefix alone.
 * @throws `INVALID_OPTION` or `INVALID_TERM`
 */
export function selectEntries(
  name: string,
  selectors: Readonly<Record<"prefix" | "start" | "end", unknown>>,
): KeyBounds & { readonly index: IndexSelector; readonly within: KeyBounds } {
  let terms = 0;
  const encode = (selector: keyof typeof selectors, prefix = "") => {
    const given = selectors[selector];
    if (given === undefined) return undefined;
    if (!Array.isArray(given)) {
      const allowed = `an array with terms for the first fields of the index ${name}, such as ["acme"]`;
      throw invalidOption(selector, given, allowed);
    }
    terms = Math.max(terms, given.length);
    const encoded = Array.from(given, (term) => encodeSelectorTerm(name, selector, term)).join("");
    // After a whole term, only an escaped zero byte continues with 0xff.
    if (encoded.startsWith(prefix) && encoded[prefix.length] !== "\xff") return encoded;
    throw optionError(`${selector} lies outside the prefix. Begin it with the prefix's terms.`);
  };
  const prefix = encode("prefix") ?? "";
  const within = { lower: prefix, upper: prefix + INVALID_ENTRIES.lower };
  const [start, end] = [encode("start", prefix), encode("end", prefix)];
  const bounds = {
    lower: start ?? openEnd("lower", prefix, end) ?? within.lower,
    upper: end ?? openEnd("upper", prefix, start) ?? within.upper,
  };
  return { index: { name, terms }, within, ...bounds };
}

/** Closes a range where the type of its only bound ends, in the field after the prefix. */
function openEnd(side: keyof KeyBounds, prefix: string, bound = prefix): string | undefined {
  if (bound === prefix) return undefined;
  const type = boundsOfType(bound.slice(prefix.length));
  // Nothing of its type is below `null`, so as an end it can only mean "every other term".
  return side === "lower" && hasNullTerm(type.lower) ? undefined : prefix + type[side];
}

/** @internal Converts the argument of `get` to a prefix. @throws `INVALID_TERM` */
export function exactTerms(index: string, given: unknown): readonly unknown[] {
  const terms = Array.isArray(given) ? Array.from(given) : [given];
  for (const term of terms) encodeSelectorTerm(index, "get", term);
  if (!terms.includes(null)) return terms;
  const message =
    "a term in get is null, which any number of keys may have. Use list with a prefix";
  throw new RaftKVError("INVALID_TERM", message, { index });
}

function encodeSelectorTerm(index: string, selector: string, term: unknown): string {
  const encoded = encodeTerm(term);
  if (!(encoded instanceof InvalidTerm)) return encoded;
  const message = `a term in ${selector} is ${encoded.problem}. ${TERMS_ALLOWED}`;
  throw new RaftKVError("INVALID_TERM", message, { index });
}
