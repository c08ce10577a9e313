/** Load generators for large key sets. */
import { type Contender, valuesOf } from "./contenders/contender.ts";
import type { Operation } from "./loop.ts";

export const CLIENTS = 1024;
export const VALUE_BYTES = 100;
export const ZIPF_EXPONENT = 0.99;

/** Writes `keys` keys in the order given by `numberOf`, and returns the elapsed seconds. */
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

/** Maps `share` in [0, 1) to a key number, by the inverse CDF of a continuous Zipf distribution. */
export function zipf(keys: number, share: number): number {
  const power = 1 - ZIPF_EXPONENT;
  return Math.floor((1 + share * ((keys + 1) ** power - 1)) ** (1 / power)) - 1;
}

/** Alternates sets and gets on Zipf-distributed keys. */
export function zipfMix({ set, get }: Pick<Contender, "set" | "get">, keys: number): Operation {
  const value = valuesOf(VALUE_BYTES);
  return (turn) => {
    const key = `key-${(zipf(keys, Math.random()) * 7919) % keys}`;
    return turn % 2 === 0 ? set(key, value()) : get(key);
  };
}
