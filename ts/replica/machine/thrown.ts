/**
 * Copies a callback's exception for its caller, in a form of bounded size.
 *
 * The original is never exposed, because it may reference replicated state. The copy is never
 * replicated, because stacks differ between nodes. These functions never throw.
 */

import { decodeValue, encodeValue, encodeWithin } from "../../base/codec/value.ts";
import { withoutStack } from "../../base/errors.ts";
import { THROWN_MESSAGE_CHARACTERS_MAX } from "../../base/limits.ts";
import { copyIssues } from "../../base/standard-schema.ts";

/** Length to which the stack of a module's error is truncated for the caller. */
export const THROWN_STACK_CHARACTERS_MAX = 8192;

/** The encoded size of an error's further properties, together with its chain of causes. */
export const THROWN_DETAILS_BYTES_MAX = 16 * 1024;
/** The causes below the thrown error that are copied. A chain may be cyclic. */
const CAUSES_MAX = 4;
/** The errors of a list that keep their stacks, which would leave no room for the others. */
const LISTED_STACKS_MAX = 3;
/** The name under which a list of errors is sent, as an error with numbered properties. */
const LIST = "(list)";

/** A property of an error: its encoded value, or the copy of an error. */
type ThrownProperty = readonly [name: string, value: Uint8Array | ThrownText];

/** An error's name, message, stack and other properties, or the string form of a primitive. */
export type ThrownText =
  | readonly [name: string, message: string, stack: string, ...properties: ThrownProperty[]]
  | readonly [string];

const NAME_CHARACTERS_MAX = 200;
const STRINGS = ["name", "message", "stack"];
const CUT = "...";
const HIDDEN = { writable: true, enumerable: false, configurable: true };

const KINDS: ReadonlyMap<string, ErrorConstructor> = new Map(
  [EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError].map((kind) => [
    kind.name,
    kind,
  ]),
);

/** A thrown value as an answer carried it. It is rebuilt only for a caller that gets an error. */
export class ReceivedThrown {
  readonly #text: ThrownText;

  constructor(text: ThrownText) {
    this.#text = text;
  }

  /** Unlike `instanceof`, this runs no trap of a thrown Proxy. */
  static textOf(thrown: unknown): ThrownText | undefined {
    return typeof thrown === "object" && thrown !== null && #text in thrown
      ? thrown.#text
      : undefined;
  }
}

/** Serializes a thrown value. Returns `undefined` if it has no message. */
export function thrownText(thrown: unknown, hasStack = true): ThrownText | undefined {
  const received = ReceivedThrown.textOf(thrown);
  if (received !== undefined) return received;
  const text = stringsOf(thrown, hasStack);
  return withProperties(text, thrown, { bytes: THROWN_DETAILS_BYTES_MAX }, 0);
}

/** The bytes that are left for properties. */
interface Budget {
  bytes: number;
}

/** Adds the storable properties that fit the budget. The others are left out. */
function withProperties(
  text: ThrownText | undefined,
  error: unknown,
  budget: Budget,
  depth: number,
): ThrownText | undefined {
  if (text === undefined || text.length === 1) return text;
  const properties: ThrownProperty[] = [];
  for (const name of propertyNames(error as object)) {
    try {
      const copy = copyProperty(name, Reflect.get(error as object, name), budget, depth);
      if (copy !== undefined) properties.push([name, copy]);
    } catch {
      // The property is not storable, or its getter throws.
    }
  }
  return [...text, ...properties] as ThrownText;
}

function copyProperty(
  name: string,
  value: unknown,
  budget: Budget,
  depth: number,
  hasStack = true,
): ThrownProperty[1] | undefined {
  if (value === undefined) return undefined;
  const fits = (content: string | Uint8Array) => {
    const bytes = Buffer.byteLength(name) + Buffer.byteLength(content);
    if (bytes > budget.bytes) return false;
    budget.bytes -= bytes;
    return true;
  };
  if (Error.isError(value)) {
    const text = depth === CAUSES_MAX ? undefined : stringsOf(value, hasStack);
    return text && fits(text.join("")) ? withProperties(text, value, budget, depth + 1) : undefined;
  }
  if (name === "errors" && Array.isArray(value) && value.some(Error.isError))
    return depth < CAUSES_MAX - 1 ? copyErrors(value, budget, depth + 1) : undefined;
  const isIssues = name === "issues" && Array.isArray(value);
  const encoded = isIssues ? encodeIssues(value, budget.bytes - name.length) : encodeValue(value);
  return fits(encoded) ? encoded : undefined;
}

/** The first errors of a list. Encoding them would lose properties such as `code`. */
function copyErrors(errors: readonly unknown[], budget: Budget, depth: number): ThrownText {
  const items: ThrownProperty[] = [];
  for (const [at, error] of errors.entries()) {
    const copy = copyProperty(String(at), error, budget, depth, at < LISTED_STACKS_MAX);
    if (copy === undefined) break;
    items.push([String(at), copy]);
  }
  return [LIST, "", "", ...items];
}

/** A validator's issues, reduced to their standard form if they are too large or not storable. */
function encodeIssues(issues: readonly unknown[], bytesMax: number): Uint8Array {
  try {
    const whole = encodeWithin(issues, bytesMax);
    if (whole !== null) return whole;
  } catch {
    // Valibot's issues contain functions.
  }
  return encodeValue(copyIssues(issues));
}

/**
 * `code` and the lists come first so that they fit. They may be inherited, as in a `DOMException`,
 * or not enumerable, as in a `ZodError` and an `AggregateError`.
 */
function propertyNames(error: object): Iterable<string> {
  try {
    const own = Object.keys(error).filter((name) => !STRINGS.includes(name));
    return new Set(["code", "issues", "errors", ...own, "cause"]);
  } catch {
    return [];
  }
}

function stringsOf(thrown: unknown, hasStack: boolean): ThrownText | undefined {
  if (thrown === undefined) return undefined;
  try {
    if (Object(thrown) !== thrown) return [truncate(String(thrown), THROWN_MESSAGE_CHARACTERS_MAX)];
    const parts = thrown as Readonly<Record<string, unknown>>;
    const { name, message } = parts;
    if (typeof message !== "string") return undefined;
    const shownName = typeof name === "string" ? truncate(name, NAME_CHARACTERS_MAX) : "Error";
    const shown = truncate(message, THROWN_MESSAGE_CHARACTERS_MAX);
    const stack = hasStack && parts.stack;
    const where = typeof stack === "string" ? stack : `${shownName}: ${shown}`;
    return [shownName, shown, stackWith(where, message, shown)];
  } catch {
    return undefined;
  }
}

/** Rebuilds a thrown value for use as an error's `cause`. */
export function causeOf(text: ThrownText | undefined): Error | string | undefined {
  if (text === undefined || text.length === 1) return text?.[0];
  const [name, message, stack, ...properties] = text;
  const error = withoutStack(() =>
    name === "AggregateError"
      ? new AggregateError([], message)
      : new (KINDS.get(name) ?? Error)(message),
  );
  if (error.name !== name) Object.defineProperty(error, "name", { ...HIDDEN, value: name });
  for (const [property, copy] of properties) {
    try {
      const value = propertyOf(copy);
      const enumerable = property !== "cause";
      Object.defineProperty(error, property, {
        writable: true,
        enumerable,
        configurable: true,
        value,
      });
    } catch {
      // A property that cannot be decoded must not hide the error.
    }
  }
  // Redefining the property would first format the stack that it replaces.
  error.stack = stack as string;
  return error;
}

function propertyOf(copy: ThrownProperty[1]): unknown {
  if (copy instanceof Uint8Array) return decodeValue(copy);
  if (copy[0] !== LIST) return causeOf(copy);
  return (copy.slice(STRINGS.length) as ThrownProperty[]).map(([, item]) => propertyOf(item));
}

const MAKE_STACK = Symbol("make stack");
type LazyCause = Error & { readonly [MAKE_STACK]?: () => string };

/** Shared, because V8 allocates accessors in old space and would promote anything they capture. */
const LAZY_STACK: PropertyDescriptor = {
  get(this: LazyCause): string | undefined {
    const stack = this[MAKE_STACK]?.();
    setStack.call(this, stack);
    return stack;
  },
  set: setStack,
};

function setStack(this: LazyCause, value: unknown): void {
  if (Reflect.defineProperty(this, "stack", { ...HIDDEN, value }))
    Reflect.deleteProperty(this, MAKE_STACK);
}

/**
 * Like `causeOf`, but retains the original and formats its stack on first access. Formatting costs
 * more than the rest of a failed call.
 */
export function lazyCauseOf(thrown: unknown): Error | string | undefined {
  const cause = causeOf(thrownText(thrown, false));
  if (typeof cause !== "object" || ReceivedThrown.textOf(thrown) !== undefined) return cause;
  const value = () => stringsOf(thrown, true)?.[2] ?? `${cause.name}: ${cause.message}`;
  Object.defineProperty(cause, MAKE_STACK, { value, configurable: true });
  return Object.defineProperty(cause, "stack", LAZY_STACK);
}

/** Validates a `ThrownText` received from another node. */
export function readThrownText(given: unknown, depth = 0): ThrownText | undefined {
  if (!Array.isArray(given) || (given.length !== 1 && given.length < 3)) return undefined;
  const isCopy = (copy: unknown) =>
    copy instanceof Uint8Array || (depth < CAUSES_MAX && readThrownText(copy, depth + 1));
  const isValid = (part: unknown, at: number) =>
    at < STRINGS.length
      ? typeof part === "string"
      : Array.isArray(part) && typeof part[0] === "string" && isCopy(part[1]);
  return given.every(isValid) ? (given as never) : undefined;
}

/** Truncates a string without keeping the original in memory. */
export function truncate(text: string, characters: number): string {
  if (text.length <= characters) return text;
  return copyString(text.slice(0, characters - CUT.length) + CUT);
}

/** Truncates the message inside a stack, so that it does not displace the frames. */
function stackWith(stack: string, message: string, shown: string): string {
  const at = message === shown ? -1 : stack.indexOf(message);
  if (at < 0) return truncate(stack, THROWN_STACK_CHARACTERS_MAX);
  const frames = stack.slice(at + message.length);
  return truncate(copyString(stack.slice(0, at) + shown + frames), THROWN_STACK_CHARACTERS_MAX);
}

/** Copies a string. A V8 substring would keep its parent in memory. */
export function copyString(text: string): string {
  return Buffer.from(text, "utf16le").toString("utf16le");
}
