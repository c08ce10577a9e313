/** Detects a module's use of clocks and random sources. */

/** The observed sources, for messages. Imported bindings cannot be replaced for one module. */
export const WATCHED =
  "its context, Date, Math.random, performance.now, process.hrtime, and randomUUID and " +
  "getRandomValues of the global crypto; not those of node:crypto";

/** Records whether a function used a nondeterministic global, so its results may differ. */
export class NondeterminismDetector {
  /** Whether one was used since the last `reset`. */
  wasTriggered = false;
  private undo: (() => void)[] = [];

  reset(): void {
    this.wasTriggered = false;
  }

  /** Runs a synchronous function with the globals instrumented. */
  observe<T>(work: () => T): T {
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

  /** Instruments a function. Constructing a `Date` from an explicit time does not count. */
  private watch<T extends object, N extends keyof T>(owner: T | undefined, name: N): void {
    const original = owner?.[name];
    if (owner === undefined || typeof original !== "function") return;
    const trigger = () => {
      this.wasTriggered = true;
    };
    const value = new Proxy(original, {
      apply: (target, _self, values) => {
        trigger();
        return Reflect.apply(target, owner, values);
      },
      construct: (target, values, made) => {
        if (values.length === 0) trigger();
        return Reflect.construct(target, values, made);
      },
      get: (target, part) => {
        if (part === "now" || part === "bigint") trigger();
        return Reflect.get(target, part);
      },
    });
    const own = Object.getOwnPropertyDescriptor(owner, name);
    // A frozen global cannot be instrumented. The two runs are still compared.
    if (!Reflect.defineProperty(owner, name, { value, configurable: true, writable: true })) return;
    this.undo.push(() => {
      if (own === undefined) Reflect.deleteProperty(owner, name);
      else Reflect.defineProperty(owner, name, own);
    });
  }
}
