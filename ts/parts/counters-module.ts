/** The module of the counters. */
import type { ValuePerKey } from "../node/core-api.ts";

export type Change = { readonly add: number } | { readonly set: number };

export const countersModule: ValuePerKey<number, string, Change, number, null, number> = {
  kind: "counters",
  builtInVersion: 1,
  command: (before = 0, _size, _name, change) => {
    const next = "add" in change ? before + change.add : change.set;
    if (!Number.isFinite(next)) throw new Error(`the counter would be ${next}`);
    // A missing counter reads as 0, so 0 need not be stored.
    return [next, 1, next === 0 ? undefined : next, 1];
  },
  query: (value) => [value, 1],
};
