/**
 * Detects arguments that a function does not take but its caller expects to have an effect, such as
 * the prefix in `cache.clear("user:")`. Arguments added by `map`, `forEach` and event emitters pass.
 *
 * This file has no imports because `raft-kv/parts` bundles its own copy.
 */

/** A public function, as far as its extra arguments are concerned. */
export interface Signature {
  /** The call as shown in the error: `"cache.delete(key)"`. */
  readonly usage: string;
  /** The number of parameters. */
  readonly count: number;
  /** What to do instead. */
  readonly remedy: string;
  /** It can be an event handler, so an object is taken for an event unless it looks like a filter. */
  readonly isHandler?: boolean;
  /** Rejects every further argument except `undefined`, even one that could be a mapper's index. */
  readonly isStrict?: boolean;
}

const FILTER_OPTION = /^(prefix|pattern|match|namespace|tags?|keys|ids|filter|where|dryRun)$/;
const SIGNAL_NAME = /^SIG[A-Z\d]+$/;

/** Returns an error message if the call has an argument that would be ignored, otherwise `null`. */
export function extraArgumentProblem(
  args: ArrayLike<unknown>,
  signature: Signature,
): string | null {
  const { usage, count, remedy } = signature;
  if (args.length <= count || isIterationCallback(args)) return null;
  const isMeant = signature.isStrict
    ? Array.from(args).some((it, at) => at >= count && it !== undefined)
    : expectsEffect(args[count], signature);
  if (!isMeant) return null;
  return `${usage} takes no ${count === 0 ? "" : "further "}arguments. ${remedy}`;
}

/** Matches `(value, index, array)` and `(value, key, collection)`. */
function isIterationCallback(args: ArrayLike<unknown>): boolean {
  if (args.length !== 3) return false;
  if (Array.isArray(args[2])) return typeof args[1] === "number";
  return ["Map", "Set"].includes(typeName(args[2]));
}

function expectsEffect(extra: unknown, { count, isHandler = false }: Signature): boolean {
  switch (typeName(extra)) {
    case "String":
      return extra !== "" && !SIGNAL_NAME.test(extra as string);
    case "RegExp":
      return true;
    case "Number":
    case "Boolean":
      // `Array.from` and similar mappers pass an index as the second argument.
      return !isHandler && count !== 1;
    case "Array":
      return !isHandler || typeof (extra as unknown[])[0] === "string";
    case "Object":
      // A handler without parameters clears everything, so any field may be meant as a filter.
      if (isHandler && count === 0 && isPlainWithFields(extra as object)) return true;
      // The `map` method of streams passes `{ signal }`.
      return Object.entries(extra as object).some(
        ([name, value]) =>
          value !== undefined && (isHandler ? FILTER_OPTION.test(name) : name !== "signal"),
      );
    default:
      return false;
  }
}

/** Instances of classes, such as events, are not plain. Works across realms. */
function isPlainWithFields(value: object): boolean {
  const prototype: unknown = Object.getPrototypeOf(value);
  const isPlain = prototype === null || Object.getPrototypeOf(prototype) === null;
  return isPlain && Object.keys(value).length > 0;
}

/** Unlike `instanceof`, this works across realms. */
function typeName(value: unknown): string {
  return Object.prototype.toString.call(value).slice(8, -1);
}
