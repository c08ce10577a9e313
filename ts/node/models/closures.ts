/**
 * Hashes functions together with the helpers and data that they refer to, so that two processes can
 * tell whether theirs compute the same.
 */

import { createHash } from "node:crypto";
import type { Runtime, Session } from "node:inspector";
import { isDate, isMap, isProxy, isRegExp, isSet } from "node:util/types";
import { outerPathsIn } from "./outer-names.ts";

const FUNCTIONS_MAX = 256;
const VALUES_MAX = 20_000;

/** Code that reads this process's clock, or whose variables its text does not show. */
const UNREPEATABLE =
  /\bDate\s*(?:\.\s*now\b|\(\s*\))|\bnew\s+Date\b(?!\s*\()|\bTemporal\.Now\b|\beval\s*\(/;
const NATIVE = /\{\s*\[native code\]\s*\}$/;
/** The built-in globals through which code reaches the state of its process. */
const PROCESS_GLOBALS: ReadonlySet<string> = new Set(["process", "global", "globalThis"]);

/** Where the inspector finds a function. Unlike `globalThis`, a module is the same under Jest. */
const EXCHANGE = "raft-kv.inspected";
const EXCHANGED = `process.getBuiltinModule("node:inspector")[Symbol.for("${EXCHANGE}")]`;

type Scope = Readonly<Record<string, unknown>>;

/**
 * The hash covers the current content of captured variables. It is `null` if the functions read the
 * clock, or reach too much, or something with hidden state, such as an instance of a class.
 */
export function closureHashOf(functions: unknown): string | null {
  const walk = new ClosureWalk();
  try {
    walk.add(functions);
    return walk.hash.digest("hex");
  } catch {
    // Also for a variable that is not initialized yet, and for a process without an inspector.
    return null;
  } finally {
    walk.session?.disconnect();
  }
}

/** Adds values to a hash. Its methods throw at one that cannot be compared between processes. */
class ClosureWalk {
  readonly hash = createHash("sha256");
  session: Session | undefined;
  private readonly seen = new Map<unknown, number>();
  private functions = 0;
  private values = 0;

  add(value: unknown): void {
    if (++this.values > VALUES_MAX || isProxy(value)) throw new Error("not comparable");
    if (Object(value) !== value) this.write(typeof value, String(value));
    else if (this.seen.has(value)) this.write("seen", String(this.seen.get(value)));
    else {
      this.seen.set(value, this.seen.size);
      if (typeof value === "function") this.addFunction(value);
      else this.addObject(value as object);
    }
  }

  private write(kind: string, text: string): void {
    this.hash.update(`${kind} ${text.length} ${text}`);
  }

  private addObject(value: object): void {
    if (isRegExp(value)) this.write("pattern", String(value));
    else if (isDate(value)) this.write("date", String(value.getTime()));
    else if (Array.isArray(value) || isMap(value) || isSet(value)) {
      this.write("begin", Object.prototype.toString.call(value));
      for (const item of value) this.add(item);
      this.write("end", "");
    } else if (Object.getPrototypeOf(Object.getPrototypeOf(value) ?? Object.prototype) === null) {
      this.add(Object.entries(value));
    } else throw new Error("an instance of a class");
  }

  private addFunction(run: CallableFunction): void {
    const source = Function.prototype.toString.call(run);
    const isNative = NATIVE.test(source);
    const isHidden = isNative ? /^(?:bound |now$)/.test(run.name) : UNREPEATABLE.test(source);
    if (isHidden || ++this.functions > FUNCTIONS_MAX) throw new Error("not comparable");
    this.write("function", source.replace(/\s*\n\s*/g, "\n"));
    if (isNative) return;
    this.add(Object.entries(run));
    const paths = outerPathsIn(source);
    const scopes = paths.length === 0 ? [] : this.scopesOf(run);
    for (const [name = "", ...properties] of paths) {
      const scope = scopes.find((it) => Object.hasOwn(it, name));
      if (scope === undefined || (scope === scopes.at(-1) && isBuiltIn(scope, name))) continue;
      this.write("variable", name);
      this.add(partOf(scope[name], properties));
    }
  }

  /** The variables around a function, from the innermost to the global ones. */
  private scopesOf(run: CallableFunction): Scope[] {
    const inspector = process.getBuiltinModule("node:inspector");
    if (this.session === undefined) {
      this.session = new inspector.Session();
      this.session.connect();
    }
    const exchanged: { run: unknown; scopes?: ArrayLike<{ object: Scope }> } = { run };
    Reflect.set(inspector, Symbol.for(EXCHANGE), exchanged);
    try {
      const expression = `${EXCHANGED}.run`;
      const { result } = this.ask<Runtime.EvaluateReturnType>("evaluate", { expression });
      const { internalProperties } = this.ask<Runtime.GetPropertiesReturnType>("getProperties", {
        objectId: result.objectId,
        ownProperties: true,
      });
      this.ask("callFunctionOn", {
        objectId: internalProperties?.find(({ name }) => name === "[[Scopes]]")?.value?.objectId,
        functionDeclaration: `function () { ${EXCHANGED}.scopes = this; }`,
      });
      if (exchanged.scopes === undefined) throw new Error("no scopes");
      return Array.from(exchanged.scopes, ({ object }) => object);
    } finally {
      Reflect.deleteProperty(inspector, Symbol.for(EXCHANGE));
    }
  }

  /** A session in the same thread answers at once. */
  private ask<Reply>(method: string, parameters: object): Reply {
    let reply: object | undefined;
    this.session?.post(`Runtime.${method}`, parameters, (_error, answer) => {
      reply = answer;
    });
    if (reply === undefined) throw new Error(`${method} has failed`);
    return reply as Reply;
  }
}

/** Globals that an application assigns are enumerable, and those of the language are not. */
function isBuiltIn(globals: Scope, name: string): boolean {
  if (PROCESS_GLOBALS.has(name)) return false;
  return name === "structuredClone" || !Object.prototype.propertyIsEnumerable.call(globals, name);
}

/** Follows a path as far as it leads to data, so that `config.rate` leaves out `config.port`. */
function partOf(value: unknown, [name, ...rest]: readonly string[]): unknown {
  if (name === undefined || typeof value !== "object" || value === null) return value;
  if (!Object.hasOwn(value, name)) return name in value ? value : undefined;
  const part: unknown = Reflect.get(value, name);
  const isMethod =
    typeof part === "function" && /\bthis\b/.test(Function.prototype.toString.call(part));
  return isMethod ? value : partOf(part, rest);
}
