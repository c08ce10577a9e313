/** The handle to a keyspace whose module has named functions, which `at` offers as methods. */

import { copyKey } from "../../base/codec/key.ts";
import { RaftKVError } from "../../base/errors.ts";
import { extraArgumentProblem, isCallOptions } from "../../base/extra-arguments.ts";
import { checkArguments, optionError } from "../../base/validation.ts";
import { refuse } from "../../calls/call.ts";
import type { CommandOptions } from "../../config/options/call-options.ts";
import type { NamedModule } from "../models/define-value.ts";
import type { ParameterUse } from "../models/parameter-use.ts";
import { Keyspace } from "./keyspace.ts";
import type { NodeOrClient } from "./keyspace-resolver.ts";

type Kind = "command" | "query";

/** Where the methods of a key send their calls. */
interface CallTarget extends Pick<Keyspace<unknown, unknown, unknown, unknown, unknown>, Kind> {
  /** Where options belong instead, if these calls take none. */
  readonly optionsRemedy?: string;
}

const AT = {
  usage: "keyspace.at(key)",
  remedy: "Pass the parts of a key as one array.",
  isStrict: true,
};

const NO_ARGUMENT = { usage: "method()" };

/** A keyspace of `defineModel` or `defineValue`. `NamedCalls` has the types of its methods. */
export class NamedKeyspace extends Keyspace<unknown, unknown, unknown, unknown, unknown> {
  private readonly Methods: typeof KeyMethods;

  constructor(name: string, endpoint: NodeOrClient, module: NamedModule) {
    super(name, endpoint);
    this.Methods = KeyMethods.of(module);
  }

  at(key: unknown, ...surplus: unknown[]): object {
    return this.methodsOf(this, key, surplus);
  }

  /** Like `at`, with methods that call a snapshot or a transaction. */
  methodsOf(target: CallTarget, key: unknown, surplus: readonly unknown[]): object {
    if (surplus.length > 0) checkArguments([key, ...surplus], AT);
    return new this.Methods(target, typeof key === "object" ? ownKey(key) : key);
  }
}

/** An invalid key is kept, so that the calls on it reject like any other. */
function ownKey(key: unknown): unknown {
  try {
    return copyKey(key);
  } catch {
    return key;
  }
}

/** The functions of one key. Its own members are private, so that a function can have any name. */
class KeyMethods {
  readonly #target: CallTarget;
  readonly #key: unknown;

  constructor(target: CallTarget, key: unknown) {
    this.#target = target;
    this.#key = key;
  }

  /** Creates the subclass for a module. Its methods are bound, so they can be destructured. */
  static of(module: NamedModule): typeof KeyMethods {
    const { commands, queries } = module;
    class Methods extends KeyMethods {}
    const define = (name: string, get: (this: KeyMethods) => unknown) =>
      Object.defineProperty(Methods.prototype, name, { get, configurable: true });
    const add = (kind: Kind, name: string) => {
      const use = module.argumentUse(name);
      define(name, function () {
        return (arg?: unknown, options?: CommandOptions, ...surplus: unknown[]) => {
          const target = this.#target;
          if (surplus.length > 0 && surplus.some((it) => it !== undefined))
            return refuseSurplus(name, target);
          if (options !== undefined && target.optionsRemedy !== undefined)
            return refuseSurplus(name, target);
          if (use !== "used" && arg !== undefined && isIgnored(arg, use))
            return refuseIgnored(name, target);
          const call = arg === undefined ? name : { [name]: arg };
          return kind === "command"
            ? target.command(this.#key, call, options)
            : target.query(this.#key, call, options);
        };
      });
    };
    for (const name of commands.byName.keys() as Iterable<string>) add("command", name);
    for (const name of queries.byName.keys() as Iterable<string>) {
      if (commands.byName.has(name)) define(name, () => () => refuseAmbiguous(name));
      else add("query", name);
    }
    // Returning the methods from an async function would call it.
    Reflect.deleteProperty(Methods.prototype, "then");
    return Methods;
  }
}

function refuseSurplus(name: string, { optionsRemedy }: CallTarget): Promise<never> {
  const parameters = optionsRemedy === undefined ? "argument, options" : "argument";
  const message = `at(key).${name}(${parameters}) takes no further arguments. Pass several values as one object or array. ${optionsRemedy ?? ""}`;
  return refuse(optionError(message.trimEnd()));
}

/** An unused parameter may be there for hooks, which see the argument. */
function isIgnored(arg: unknown, use: ParameterUse): boolean {
  try {
    return use === "unused"
      ? isCallOptions(arg)
      : extraArgumentProblem([arg], NO_ARGUMENT) !== null;
  } catch {
    // The call reports an argument that cannot be read.
    return false;
  }
}

function refuseIgnored(name: string, { optionsRemedy }: CallTarget): Promise<never> {
  const remedy = optionsRemedy ?? `Options come second: at(key).${name}(undefined, options).`;
  const message = `The function ${name} does not use an argument, so this one would be ignored. ${remedy}`;
  return refuse(optionError(message));
}

function refuseAmbiguous(name: string): Promise<never> {
  const message = `${JSON.stringify(name)} is both a command and a query. Call it with command() or query().`;
  return refuse(new RaftKVError("INVALID_ARGUMENT", message));
}
