/** Makes the public methods of a class reject the arguments that they would otherwise ignore. */
import { parameterCount, type Signature } from "../base/extra-arguments.ts";
import { checkArguments } from "../base/validation.ts";
import { failingIteration, refuse } from "./call.ts";

/** Reports an error in the way that a method's other errors are, and returns the method's result. */
export type Failure<Target> = (error: unknown, target: Target) => unknown;

/** How one method treats extra arguments. */
export interface Guard<Target> extends Omit<Signature, "usage"> {
  /** The names of all parameters: `"key, value, options"`. */
  readonly takes: string;
  /** Default: it returns a rejected promise. */
  readonly fails?: Failure<Target>;
}

/** A synchronous method's failure. */
export function throws(error: unknown): never {
  throw error;
}

/** The failure of a method that returns an async iterator. */
export const failsToIterate: Failure<unknown> = failingIteration;

/** The guard of `close` and similar methods. */
export const CLEANUP = { takes: "", isCleanup: true } as const;

/**
 * Wraps methods, so that a call with an extra argument fails before it has any effect. A string
 * stands for `{ takes }`. `test/integration/node/bad-input/extra-arguments.test.ts` finds the public
 * methods that have no guard.
 *
 * @param receiver - What errors call an instance, such as `"cache"`.
 * @param shared - The defaults for all of these methods.
 */
export function guardArguments<Target extends object>(
  { prototype }: { readonly prototype: Target },
  receiver: string,
  guards: { readonly [Name in keyof Target]?: string | Guard<Target> },
  shared: Omit<Guard<Target>, "takes"> = {},
): void {
  for (const [name, given] of Object.entries(guards) as [string, string | Guard<Target>][]) {
    const own = typeof given === "string" ? { takes: given } : given;
    const { takes, fails = refuse, ...rules } = { ...shared, ...own };
    const signature = { usage: `${receiver}.${name}(${takes})`, ...rules };
    const method = Reflect.get(prototype, name) as Method<Target>;
    Object.defineProperty(prototype, name, { value: guarded(method, signature, fails) });
  }
}

type Method<Target> = (this: Target, ...args: unknown[]) => unknown;

function guarded<Target>(
  method: Method<Target>,
  signature: Signature,
  fails: Failure<Target>,
): Method<Target> {
  const count = parameterCount(signature.usage);
  const wrapper: Method<Target> = function (...args) {
    if (args.length <= count) return method.apply(this, args);
    try {
      checkArguments(args, signature);
    } catch (error) {
      return fails(error, this);
    }
    return method.apply(this, args);
  };
  // Frameworks read the length to tell whether a function takes a callback.
  const { name, length } = method;
  return Object.defineProperties(wrapper, { name: { value: name }, length: { value: length } });
}
