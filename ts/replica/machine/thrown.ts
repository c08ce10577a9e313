/**
 * Copies a callback's exception for its caller, in a form of bounded size.
 *
 * The original is never exposed, because it may reference replicated state. The copy is never
 * replicated, because stacks differ between nodes. These functions never throw.
 */
import { decodeValue, encodeValue } from "../../base/codec/value.ts";
import { withoutStack } from "../../base/errors.ts";
import { THROWN_MESSAGE_CHARACTERS_MAX } from "../../base/limits.ts";

/** Length to which the stack of a module's error is truncated for the caller. */
export const THROWN_STACK_CHARACTERS_MAX = 8192;

/** The encoded size of an error's further properties, together with its chain of causes. */
export const THROWN_DETAILS_BYTES_MAX = 16 * 1024;
/** The causes below the thrown error that are copied. A chain may be cyclic. */
const CAUSES_MAX = 4;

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

/** Adds the storable properties that fit the budget. The others are left out. */
function withProperties(
  text: ThrownText | undefined,
  error: unknown,
  budget: { bytes: number },
  depth: number,
): ThrownText | undefined {
  if (text === undefined || text.length === 1) return text;
  const properties: ThrownProperty[] = [];
  for (const name of propertyNames(error as object)) {
    try {
      const value: unknown = Reflect.get(error as object, name);
      if (value === undefined || (Error.isError(value) && depth === CAUSES_MAX)) continue;
      const copy = Error.isError(value) ? stringsOf(value, true) : encodeValue(value);
      const content = copy instanceof Uint8Array ? copy : (copy ?? []).join("");
      const bytes = Buffer.byteLength(name) + Buffer.byteLength(content);
      if (copy === undefined || bytes > budget.bytes) continue;
      budget.bytes -= bytes;
      const whole =
        copy instanceof Uint8Array ? copy : withProperties(copy, value, budget, depth + 1);
      properties.push([name, whole as ThrownProperty[1]]);
    } catch {
      // The property is not storable, or its getter throws.
    }
  }
  return [...text, ...properties] as ThrownText;
}

/** `code` comes first so that it always fits. It may be inherited, as in a `DOMException`. */
function propertyNames(error: object): Iterable<string> {
  try {
    const own = Object.keys(error).filter((name) => !STRINGS.includes(name));
    return new Set(["code", ...own, "cause"]);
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
  const error = withoutStack(() => new (KINDS.get(name) ?? Error)(message));
  if (error.name !== name) Object.defineProperty(error, "name", { ...HIDDEN, value: name });
  for (const [property, copy] of properties) {
    try {
      const value = copy instanceof Uint8Array ? decodeValue(copy) : causeOf(copy);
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
