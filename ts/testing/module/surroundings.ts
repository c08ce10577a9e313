/**
 * Notes which clocks and sources of chance of the process a module's functions ask: what depends on them
 * may come out differently each time.
 */

/** What is watched, for a message. What a module has imported cannot be replaced for it alone. */
export const WATCHED =
  "its context, Date, Math.random, performance.now, process.hrtime, and randomUUID and " +
  "getRandomValues of the global crypto; not those of node:crypto";

/** See the head of this file. */
export class Surroundings {
  /** Has one been asked since `forget`? */
  wereAsked = false;
  private undo: (() => void)[] = [];

  /** Begins anew. */
  forget(): void {
    this.wereAsked = false;
  }

  /** Runs a synchronous function, and notes what it asks. */
  within<T>(work: () => T): T {
    this.watch(globalThis, "Date");
    this.watch(Math, "random");
    this.watch(globalThis.performance, "now");
    this.watch(globalThis.crypto, "randomUUID");
    this.watch(globalThis.crypto, "getRandomValues");
    this.watch(process, "hrtime");
    try {
      return work();
    } finally {
      for (const undo of this.undo.splice(0).reverse()) undo();
    }
  }

  /** Notes calls of a function and uses of its parts, but for a `Date` that is made of a given time. */
  private watch<T extends object, N extends keyof T>(owner: T | undefined, name: N): void {
    const original = owner?.[name];
    if (owner === undefined || typeof original !== "function") return;
    const note = () => {
      this.wereAsked = true;
    };
    const value = new Proxy(original, {
      apply: (target, _self, values) => {
        note();
        return Reflect.apply(target, owner, values);
      },
      construct: (target, values, made) => {
        if (values.length === 0) note();
        return Reflect.construct(target, values, made);
      },
      get: (target, part) => {
        if (part === "now" || part === "bigint") note();
        return Reflect.get(target, part);
      },
    });
    const own = Object.getOwnPropertyDescriptor(owner, name);
    // Where a program has frozen it, it stays as it is: two runs are compared all the same.
    if (!Reflect.defineProperty(owner, name, { value, configurable: true, writable: true })) return;
    this.undo.push(() => {
      if (own === undefined) Reflect.deleteProperty(owner, name);
      else Reflect.defineProperty(owner, name, own);
    });
  }
}
