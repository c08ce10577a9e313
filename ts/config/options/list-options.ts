/** Options that select keys by order, and the results and cursors of a listing. */
import { hash } from "node:crypto";
import { isUint8Array } from "node:util/types";
import { copyQuery } from "../../base/codec/argument.ts";
import type { Key } from "../../base/codec/key.ts";
import { RaftKVError } from "../../base/errors.ts";
import { LIST_ENTRIES_MAX, ORDERED_KEY_BYTES_MAX } from "../../base/limits.ts";
import {
  checkNames,
  checkOptions,
  invalidOption,
  isPlainObject,
  isRecord,
  noSuchName,
  optionError,
  validateInput,
} from "../../base/validation.ts";
import type { CallSettings } from "../../calls/call.ts";
import { orderedKey } from "../../replica/addon/ordered-key.ts";
import { EVERY_KEY, type KeyBounds } from "../../shard/protocol/requests.ts";
import { CALL_OPTION_NAMES, type CallOptions, resolveCallOptions } from "./call-options.ts";
import { type IndexSelector, selectEntries } from "./index-options.ts";

/** The prefixes of keys of type `K`. Those of a tuple are its shorter beginnings. */
export type PrefixOf<K> = unknown extends K
  ? string | Uint8Array | readonly Key[]
  : K extends string
    ? string
    : K extends Uint8Array
      ? Uint8Array
      : K extends readonly [...infer Start, unknown]
        ? Readonly<Start> | PrefixOf<Start>
        : K extends readonly []
          ? never
          : K extends readonly unknown[]
            ? readonly K[number][]
            : never;

/** Selects keys by their order. All given conditions apply. */
export interface KeyRangeOptions<K = Key> extends CallOptions {
  /**
   * An array selects the longer array keys that start with its elements. A string or `Uint8Array`
   * selects the keys of that type that start with it.
   */
  readonly prefix?: PrefixOf<K> | undefined;
  /** The lowest key, inclusive. */
  readonly start?: K | PrefixOf<K> | undefined;
  /** The upper bound, exclusive. */
  readonly end?: K | PrefixOf<K> | undefined;
}

/** Selects the keys to delete. A selector is either given a value or left out. */
export interface ClearOptions<K = Key> extends Omit<CallOptions, "consistency"> {
  /** As in a listing, but not empty. */
  readonly prefix?: PrefixOf<K>;
  /** The lowest key, inclusive. */
  readonly start?: K | PrefixOf<K>;
  /** The upper bound, exclusive. */
  readonly end?: K | PrefixOf<K>;
}

/** Selects the keys of `commandOnAllKeys`, by the rules of `clear`. */
export interface BulkCommandOptions<K = Key> extends ClearOptions<K>, CallOptions {}

/** Selects the keys of an ordered listing, and its pages. */
export interface ListOptions<K = Key> extends KeyRangeOptions<K> {
  /** Lists from the highest key to the lowest. Default false. */
  readonly reverse?: boolean | undefined;
  /** For `list`, the page size: 1 to 1,000, default 100. For `entries`, the total: default all. */
  readonly limit?: number | undefined;
  /** Continues after an earlier page with the same `prefix` and `reverse`. */
  readonly cursor?: string | undefined;
}

/** A listed key with the answer of the query. */
export interface ListEntry<K, Value> {
  readonly key: K;
  readonly value: Value;
  /** Set if the answer exceeds the 60 MiB that a node can send. Reading `value` then throws it. */
  readonly error?: RaftKVError;
}

/** One page of an ordered listing. */
export interface ListPage<K, Value> {
  readonly entries: ListEntry<K, Value>[];
  /** Pass it as `cursor` to get the next page. Absent after the last page. */
  readonly cursor?: string;
}

/** Validated `ListOptions`. */
export interface ListPlan extends SelectionPlan {
  readonly reverse: boolean;
  readonly limit: number;
  readonly query: unknown;
  /** Identifies the listing that a cursor belongs to. */
  readonly scope: string;
}

/** Validated options of `count`, `clear` or `commandOnAllKeys`. */
export interface SelectionPlan extends KeyBounds {
  /** Set if the bounds select the entries of a declared index. */
  readonly index?: IndexSelector;
  readonly call: CallSettings;
}

/** @internal The page size if no limit is given. */
export const LIST_ENTRIES_DEFAULT = 100;

const SELECTORS = ["prefix", "start", "end"] as const;
const COUNT_NAMES: readonly string[] = [...SELECTORS, ...CALL_OPTION_NAMES];
const CLEAR_NAMES = COUNT_NAMES.filter((name) => name !== "consistency");
const NAMES = [...SELECTORS, "reverse", "limit", "cursor", "query", ...CALL_OPTION_NAMES];
const CURSOR_CHECKSUM_BYTES = 6;

/**
 * @internal Validates the options of one page, or of an iteration over several. With `index`, its
 * terms are selected instead of keys.
 * @throws `INVALID_OPTION`, `INVALID_KEY`, `INVALID_CURSOR` or `DATA_CLONE`
 */
export function checkListOptions(
  keyspace: string,
  options: ListOptions & { readonly query?: unknown },
  extent: "page" | "iteration",
  index?: string,
): ListPlan {
  checkOptions(options, NAMES, "list option");
  return validateInput("INVALID_OPTION", "The list options", () => {
    const { prefix, start, end, reverse = false, limit, cursor, query, ...call } = options;
    if (typeof reverse !== "boolean") throw invalidOption("reverse", reverse, "true or false");
    const { within, ...selected } = select({ prefix, start, end }, index);
    const plan = {
      ...selected,
      reverse,
      limit: checkLimit(limit, extent),
      query: copyQuery(query),
      call: resolveCallOptions(call),
      scope: JSON.stringify([keyspace, reverse, within.lower, ...(index ? [index] : [])]),
    };
    return cursor === undefined ? plan : resumedAt(plan, readCursor(plan, cursor));
  });
}

/** @internal Validates the options of `count`. @throws `INVALID_OPTION` or `INVALID_KEY` */
export function checkCountOptions(options: KeyRangeOptions, index?: string): SelectionPlan {
  checkOptions(options, COUNT_NAMES);
  return validateInput("INVALID_OPTION", "The options", () => planSelection(options, index));
}

/**
 * @internal Validates the arguments of `clear`. Leaving out the selectors deletes everything, so
 * nothing that could be a mistake for one is ignored, not even `undefined`.
 * @throws `INVALID_OPTION` or `INVALID_KEY`
 */
export function checkClearArguments(args: ArrayLike<unknown>): SelectionPlan {
  const remedy = "To delete every key, call clear() without it";
  const options = args.length === 0 ? {} : args[0];
  if (args.length > 1)
    throw optionError("clear takes one argument. Pass the prefix and the options as one object.");
  return validateInput("INVALID_OPTION", "The options", () => {
    if (!isPlainObject(options)) {
      const allowed = `an object such as { prefix: "user:" }. ${remedy}`;
      throw invalidOption("The argument of clear", options, allowed);
    }
    const given: Record<string, unknown> = {};
    for (const name in options) {
      if (!CLEAR_NAMES.includes(name)) throw optionError(noSuchName("option", name, CLEAR_NAMES));
      given[name] = options[name];
    }
    return planSelection({ ...given, ...selectorsOf(options, remedy) });
  });
}

/**
 * @internal Validates the options of `commandOnAllKeys`, whose selectors are as strict as those of
 * `clear`. @throws `INVALID_OPTION` or `INVALID_KEY`
 */
export function checkBulkOptions(options: BulkCommandOptions | undefined): SelectionPlan {
  return validateInput("INVALID_OPTION", "The options of a call", () => {
    if (!isRecord(options)) return { ...EVERY_KEY, call: resolveCallOptions(options) };
    const call = Object.fromEntries(["id", ...CALL_OPTION_NAMES].map((it) => [it, options[it]]));
    const remedy = "To run the command on every key, leave it out";
    const plan = planSelection({ ...call, ...selectorsOf(options, remedy) });
    checkNames("call option", options, COUNT_NAMES);
    return plan;
  });
}

/** Reads the selectors of a write, and rejects those that would select every key by mistake. */
function selectorsOf(options: Readonly<Record<string, unknown>>, remedy: string): KeyRangeOptions {
  const given: Record<string, unknown> = {};
  for (const name of SELECTORS.filter((it) => it in options)) {
    given[name] = options[name];
    if (given[name] === undefined) throw optionError(`The ${name} is undefined. ${remedy}.`);
  }
  if (Object(given.prefix).length === 0) throw optionError(`The prefix is empty. ${remedy}.`);
  return given;
}

function planSelection(
  { prefix, start, end, ...call }: KeyRangeOptions,
  index?: string,
): SelectionPlan {
  const { within: _, ...selected } = select({ prefix, start, end }, index);
  return { ...selected, call: resolveCallOptions(call) };
}

/** The bounds of the selectors. `within` has those of the prefix alone. */
function select(
  { prefix, start, end }: KeyRangeOptions,
  index: string | undefined,
): Omit<SelectionPlan, "call"> & { readonly within: KeyBounds } {
  if (index !== undefined) return selectEntries(index, { prefix, start, end });
  const within = prefix === undefined ? EVERY_KEY : boundsOfPrefix(prefix);
  return { ...narrowed(within, start, end), within };
}

function narrowed(bounds: KeyBounds, start: Key | undefined, end: Key | undefined): KeyBounds {
  return {
    lower: start === undefined ? bounds.lower : higher(bounds.lower, orderedKey(start)),
    upper: end === undefined ? bounds.upper : lower(bounds.upper, orderedKey(end)),
  };
}

/** @internal Narrows a listing to what follows a boundary in its direction. */
export function resumedAt<Plan extends ListPlan>(plan: Plan, boundary: string): Plan {
  return plan.reverse
    ? { ...plan, upper: lower(plan.upper, boundary) }
    : { ...plan, lower: higher(plan.lower, boundary) };
}

/** @internal Encodes a boundary between ordered keys. Applications store cursors: keep the format. */
export function cursorOf({ scope }: ListPlan, boundary: string): string {
  const hashed = Buffer.concat([Buffer.from(scope), Buffer.from(boundary, "latin1")]);
  const checksum = hash("sha256", hashed, "binary").slice(0, CURSOR_CHECKSUM_BYTES);
  return Buffer.from(checksum + boundary, "latin1").toString("base64url");
}

function readCursor(plan: ListPlan, cursor: unknown): string {
  if (typeof cursor === "string") {
    const boundary = Buffer.from(cursor, "base64url").toString("latin1", CURSOR_CHECKSUM_BYTES);
    if (boundary.length <= ORDERED_KEY_BYTES_MAX && cursorOf(plan, boundary) === cursor)
      return boundary;
  }
  const message =
    "the cursor is damaged, or belongs to a listing with another keyspace, prefix or direction. " +
    "Pass the cursor of the previous page unchanged, or omit it to start over";
  throw new RaftKVError("INVALID_CURSOR", message);
}

function checkLimit(limit: unknown, extent: "page" | "iteration"): number {
  const isPage = extent === "page";
  if (limit === undefined) return isPage ? LIST_ENTRIES_DEFAULT : Number.POSITIVE_INFINITY;
  const isCount = typeof limit === "number" && Number.isInteger(limit) && limit >= 1;
  if (isCount && (!isPage || limit <= LIST_ENTRIES_MAX)) return limit;
  const allowed = isPage
    ? `a whole number from 1 to ${LIST_ENTRIES_MAX}; continue with the cursor for more`
    : "a whole number, 1 or more";
  throw invalidOption("limit", limit, allowed);
}

/** @internal The keys that a prefix selects. @throws `INVALID_OPTION` or `INVALID_KEY` */
export function boundsOfPrefix(prefix: unknown): KeyBounds {
  if (typeof prefix !== "string" && !Array.isArray(prefix) && !isUint8Array(prefix))
    throw invalidOption("prefix", prefix, "an array, a string or a Uint8Array");
  const unterminated = orderedKey(prefix).slice(0, -1);
  // An element's first byte is neither the terminator 0 nor the escape 0xff.
  if (Array.isArray(prefix)) return { lower: `${unterminated}\x01`, upper: `${unterminated}\xff` };
  let last = unterminated.length - 1;
  while (unterminated[last] === "\xff") last--;
  const next = String.fromCharCode(unterminated.charCodeAt(last) + 1);
  return { lower: unterminated, upper: unterminated.slice(0, last) + next };
}

function lower(a: string, b: string): string {
  return a < b ? a : b;
}

function higher(a: string, b: string): string {
  return a < b ? b : a;
}
