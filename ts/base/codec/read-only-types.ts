/** Read-only forms of the objects whose content `Object.freeze` does not protect. */
import { ignorePrivateFields } from "./private-state.ts";

/** Throws for a change to a value outside a command. */
export function refuseChange(method: string): never {
  throw new TypeError(`Cannot call ${method} on a read only value`);
}

/** A prototype that passes for the built-in one, but whose mutating methods throw. */
function readOnlyPrototype(base: { readonly prototype: object }, isMutator: RegExp): object {
  const prototype: object = Object.create(base.prototype);
  for (const name of Object.getOwnPropertyNames(base.prototype)) {
    if (isMutator.test(name))
      Object.defineProperty(prototype, name, { value: () => refuseChange(name) });
  }
  ignorePrivateFields({ prototype });
  return prototype;
}

/** The prototype of a frozen Date. */
export const READ_ONLY_DATE: object = readOnlyPrototype(Date, /^set/);
/** The prototype of a frozen Map. */
export const READ_ONLY_MAP: object = readOnlyPrototype(Map, /^(set|delete|clear|getOrInsert.*)$/);
/** The prototype of a frozen Set. */
export const READ_ONLY_SET: object = readOnlyPrototype(Set, /^(add|delete|clear)$/);

/**
 * Makes it an error to assign an unknown property to an instance. `Object.preventExtensions` alone
 * does so only in strict mode. Inherited members then take a slow path.
 */
export function refuseNewProperties(prototype: object, remedy: string): void {
  const base: object = Object.create(Object.getPrototypeOf(prototype));
  const set = (_base: object, name: string | symbol): never => {
    throw new TypeError(`Cannot set the property ${String(name)}: ${remedy}`);
  };
  Object.setPrototypeOf(prototype, new Proxy(base, { set }));
}
