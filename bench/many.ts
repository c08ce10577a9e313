/** What is done with very many keys, in any store. */
import { type Contender, valuesOf } from "./contenders/contender.ts";
import type { Operation } from "./loop.ts";

export const CLIENTS = 1024;
export const VALUE_BYTES = 100;
const ZIPF_EXPONENT = 0.99;

/** Sets so many keys; `numberOf` says which one comes when. Returns how many seconds that took. */
export async function fillKeys(
  { set }: Pick<Contender, "set">,
  keys: number,
  numberOf: (turn: number) => number,
  valueBytes: number = VALUE_BYTES,
): Promise<number> {
  const value = valuesOf(valueBytes);
  const start = performance.now();
  let next = 0;
  const client = async () => {
    while (next < keys) await set(`key-${numberOf(next++)}`, value());
  };
  await Promise.all(Array.from({ length: CLIENTS }, client));
  return (performance.now() - start) / 1000;
}

/** The number of one of so many keys by Zipf's law, in its continuous form, for a share from 0 to below 1. */
export function zipf(keys: number, share: number): number {
  const power = 1 - ZIPF_EXPONENT;
  return Math.floor((1 + share * ((keys + 1) ** power - 1)) ** (1 / power)) - 1;
}

/** Sets and gets by turns, on keys of which few are asked for often. */
export function zipfMix({ set, get }: Pick<Contender, "set" | "get">, keys: number): Operation {
  const value = valuesOf(VALUE_BYTES);
  return (turn) => {
    const key = `key-${(zipf(keys, Math.random()) * 7919) % keys}`;
    return turn % 2 === 0 ? set(key, value()) : get(key);
  };
}
