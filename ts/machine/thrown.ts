/**
 * What a program's code threw, as its caller is told: a copy of its texts, of bounded length.
 *
 * It is never the thing itself, which may hold parts of the replicated state. Nor does it get into
 * that state: a stack differs from node to node. Nothing here throws, whatever was thrown.
 */
import { withoutStack } from "../errors.ts";
import { THROWN_MESSAGE_CHARACTERS_MAX, THROWN_STACK_CHARACTERS_MAX } from "../limits.ts";

/** Name, message and stack of an error, or the text of what is none. */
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

/** The texts of something thrown; `undefined` where it has none. */
export function thrownText(thrown: unknown, hasStack = true): ThrownText | undefined {
  if (thrown === undefined) return undefined;
  try {
    if (Object(thrown) !== thrown)
      return [shortened(String(thrown), THROWN_MESSAGE_CHARACTERS_MAX)];
    const parts = thrown as Readonly<Record<string, unknown>>;
    const { name, message } = parts;
    if (typeof message !== "string") return undefined;
    const shownName = typeof name === "string" ? shortened(name, NAME_CHARACTERS_MAX) : "Error";
    const shown = shortened(message, THROWN_MESSAGE_CHARACTERS_MAX);
    const stack = hasStack && parts.stack;
    const where = typeof stack === "string" ? stack : `${shownName}: ${shown}`;
    return [shownName, shown, stackWith(where, message, shown)];
  } catch {
    return undefined;
  }
}

/** What stands for something thrown as the `cause` of an error: an error, or a text. */
export function causeOf(text: ThrownText | undefined): Error | string | undefined {
  if (text === undefined || text.length === 1) return text?.[0];
  const [name, message, stack] = text;
  const error = withoutStack(() => new (KINDS.get(name) ?? Error)(message));
  if (error.name !== name) Object.defineProperty(error, "name", { ...HIDDEN, value: name });
  return Object.defineProperty(error, "stack", { ...HIDDEN, value: stack });
}

const MAKE_STACK = Symbol("make stack");
type LazyCause = Error & { readonly [MAKE_STACK]?: () => string };

/** The same for all: V8 keeps accessors among the old objects, and would move there whatever they hold. */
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
 * The cause that stands for something thrown. It holds on to that until its stack is asked for: to put one into
 * words takes longer than all else of a call that fails.
 */
export function lazyCauseOf(thrown: unknown): Error | string | undefined {
  const cause = causeOf(thrownText(thrown, false));
  if (typeof cause !== "object") return cause;
  const value = () => thrownText(thrown)?.[2] ?? `${cause.name}: ${cause.message}`;
  Object.defineProperty(cause, MAKE_STACK, { value, configurable: true });
  return Object.defineProperty(cause, "stack", LAZY_STACK);
}

/** What another node gave as the texts of something thrown, if it is that. */
export function readThrownText(given: unknown): ThrownText | undefined {
  if (!Array.isArray(given) || (given.length !== 1 && given.length !== 3)) return undefined;
  return given.every((part) => typeof part === "string") ? (given as never) : undefined;
}

/** A text of so many characters at most. What was cut off is not kept in memory by the rest. */
export function shortened(text: string, characters: number): string {
  if (text.length <= characters) return text;
  return copied(text.slice(0, characters - CUT.length) + CUT);
}

/** A long message stands in the stack too, in front of the places that matter. */
function stackWith(stack: string, message: string, shown: string): string {
  const at = message === shown ? -1 : stack.indexOf(message);
  if (at < 0) return shortened(stack, THROWN_STACK_CHARACTERS_MAX);
  const places = stack.slice(at + message.length);
  return shortened(copied(stack.slice(0, at) + shown + places), THROWN_STACK_CHARACTERS_MAX);
}

/** The same text by itself: a part of a text holds the whole text in memory. */
export function copied(text: string): string {
  return Buffer.from(text, "utf16le").toString("utf16le");
}
