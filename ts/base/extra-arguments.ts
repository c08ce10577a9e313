/**
 * Detects arguments that a function does not take but its caller expects to have an effect, such as
 * the prefix in `cache.clear("user:")`. Arguments added by `map`, `forEach` and event emitters pass.
 *
 * This file has no imports because each adapter bundles its own copy.
 */

/** A public function, as far as its extra arguments are concerned. */
export interface Signature {
  /** The call with all of its parameters, as shown in the error: `"cache.delete(key)"`. */
  readonly usage: string;
  /** What to do instead. */
  readonly remedy?: string;
  /** It can be an event handler, so an object is taken for an event unless it looks like a filter. */
  readonly isHandler?: boolean;
  /** It frees something and can handle any event, so only options such as `{ force }` are rejected. */
  readonly isCleanup?: boolean;
  /** Rejects every further argument except `undefined`, even one that could be a mapper's index. */
  readonly isStrict?: boolean;
}

const FILTER_OPTION = /^(prefix|pattern|match|namespace|tags?|keys|ids|filter|where|dryRun)$/;
const CLEANUP_OPTION = /^(timeout|force|wait|drain|grace|graceful)$/;
const CALL_OPTION = /^(id|timeout|signal|consistency|(retry|shardLockRetry)(Interval)?)$/;
const SIGNAL_NAME = /^SIG[A-Z\d]+$/;

/** The number of parameters in a signature's `usage`. */
export function parameterCount(usage: string): number {
  let count = usage.endsWith("()") ? 0 : 1;
  for (let at = usage.indexOf(","); at >= 0; at = usage.indexOf(",", at + 1)) count++;
  return count;
}

/** Returns an error message if the call has an argument that would be ignored, otherwise `null`. */
export function extraArgumentProblem(
  args: ArrayLike<unknown>,
  signature: Signature,
): string | null {
  const { usage, remedy = defaultRemedy(usage) } = signature;
  const count = parameterCount(usage);
  if (args.length <= count || isIterationCallback(args)) return null;
  if (!expectsEffect(Array.from(args).slice(count), count, signature)) return null;
  return `${usage} takes no ${count === 0 ? "" : "further "}arguments. ${remedy}`;
}

/** Whether a value has nothing but options of a call, such as `{ id }`. */
export function isCallOptions(value: unknown): boolean {
  return isPlainWithFields(value) && Object.keys(value).every((name) => CALL_OPTION.test(name));
}

function defaultRemedy(usage: string): string {
  return usage.endsWith("options)") ? "Pass all options as one object." : "It has no options.";
}

/** Matches `(value, index, array)` and `(value, key, collection)`, also after bound arguments. */
function isIterationCallback(args: ArrayLike<unknown>): boolean {
  const [value, key, collection] = [3, 2, 1].map((it) => args[args.length - it]);
  if (args.length < 3) return false;
  if (Array.isArray(collection))
    return typeof key === "number" && Object.is(collection[key], value);
  return ["Map", "Set"].includes(typeName(collection)) && (collection as Set<unknown>).has(key);
}

function expectsEffect(extras: readonly unknown[], count: number, signature: Signature): boolean {
  const [first] = extras;
  if (signature.isStrict) return extras.some((it) => it !== undefined);
  if (signature.isCleanup) return isPlainWithFields(first) && hasOption(first, CLEANUP_OPTION);
  if (typeof first === "string" && SIGNAL_NAME.test(first) && count === 0) return false;
  if (signature.isHandler) return isFilter(first, count);
  return extras.some((it, at) => !isEmpty(it) && !isAddedByCaller(it, count, count + at));
}

/** What code that calls a callback adds to its arguments, at a position from 0. */
function isAddedByCaller(extra: unknown, count: number, position: number): boolean {
  // Lifecycle hooks of frameworks pass `done`, and emitters an event or an error.
  if (count === 0 && /(Function|Event|Error)$/.test(typeName(extra))) return true;
  if (position !== 1) return false;
  // `Array.from` and iterators pass an index, and the `map` method of streams passes `{ signal }`.
  if (typeof extra === "number") return Number.isInteger(extra) && extra >= 0;
  return isPlainWithFields(extra) && Object.keys(extra).join() === "signal";
}

function isEmpty(extra: unknown): boolean {
  if (extra === undefined || extra === null || extra === "") return true;
  return isPlain(extra) && Object.values(extra).every((it) => it === undefined);
}

function isFilter(extra: unknown, count: number): boolean {
  if (typeof extra === "string") return extra !== "" && !SIGNAL_NAME.test(extra);
  if (Array.isArray(extra)) return typeof extra[0] === "string";
  if (typeName(extra) !== "Object") return typeName(extra) === "RegExp";
  // A handler without parameters clears everything, so any field may be meant as a filter.
  if (count === 0 && isPlainWithFields(extra)) return true;
  if (isCallOptions(extra) && !isAddedByCaller(extra, count, count)) return true;
  return hasOption(extra as object, FILTER_OPTION);
}

function hasOption(given: object, names: RegExp): boolean {
  return Object.entries(given).some(([name, value]) => value !== undefined && names.test(name));
}

function isPlainWithFields(value: unknown): value is object {
  return isPlain(value) && Object.keys(value).length > 0;
}

/** Instances of classes, such as events, are not plain. Works across realms. */
function isPlain(value: unknown): value is object {
  if (typeof value !== "object" || value === null) return false;
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}

/** Unlike `instanceof`, this works across realms. */
function typeName(value: unknown): string {
  return Object.prototype.toString.call(value).slice(8, -1);
}
