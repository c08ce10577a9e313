/**
 * Copies a callback's exception for its caller, as strings of bounded length.
 *
 * The original is never exposed, because it may reference replicated state. The copy is never
 * replicated, because stacks differ between nodes. These functions never throw.
 */
import { withoutStack } from "../../base/errors.ts";
import { THROWN_MESSAGE_CHARACTERS_MAX } from "../../base/limits.ts";

/** Length to which the stack of a module's error is truncated for the caller. */
export const THROWN_STACK_CHARACTERS_MAX = 8192;

/** An error's name, message and stack, or the string form of a thrown primitive. */
export type ThrownText = readonly [string, string, string] | readonly [string];

const NAME_CHARACTERS_MAX = 200;
const CUT = "...";
const HIDDEN = { writable: true, enumerable: false, configurable: true };

const KINDS: ReadonlyMap<string, ErrorConstructor> = new Map(
  [EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError].map((kind) => [
    kind.name,
    kind,
  ]),
);

/** Serializes a thrown value. Returns `undefined` if it has no message. */
export function thrownText(thrown: unknown, hasStack = true): ThrownText | undefined {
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
  const [name, message, stack] = text;
  const error = withoutStack(() => new (KINDS.get(name) ?? Error)(message));
  if (error.name !== name) Object.defineProperty(error, "name", { ...HIDDEN, value: name });
  return Object.defineProperty(error, "stack", { ...HIDDEN, value: stack });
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
  if (typeof cause !== "object") return cause;
  const value = () => thrownText(thrown)?.[2] ?? `${cause.name}: ${cause.message}`;
  Object.defineProperty(cause, MAKE_STACK, { value, configurable: true });
  return Object.defineProperty(cause, "stack", LAZY_STACK);
}

/** Validates a `ThrownText` received from another node. */
export function readThrownText(given: unknown): ThrownText | undefined {
  if (!Array.isArray(given) || (given.length !== 1 && given.length !== 3)) return undefined;
  return given.every((part) => typeof part === "string") ? (given as never) : undefined;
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
