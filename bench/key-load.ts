/** The sizes and the loader of large key sets. */
import { randomBytes } from "node:crypto";
import type { Contender } from "./contenders/contender.ts";

export const VALUE_BYTES = 100;
export const ZIPF_EXPONENT = 0.99;
const CALLERS = 1024;
/** The random text that values are cut from. */
const TEXT_BYTES: number = 2 ** 20;

export function keyAt(number: number): string {
  return `key-${number}`;
}

/** Writes random text to the first `keys` keys. */
export async function fillKeys(
  store: Pick<Contender, "set">,
  keys: number,
  valueBytes: number = VALUE_BYTES,
): Promise<void> {
  const text = randomBytes(TEXT_BYTES + valueBytes).toString("base64");
  let next = 0;
  const caller = async () => {
    while (next < keys) {
      const from = Math.floor(Math.random() * TEXT_BYTES);
      await store.set(keyAt(next++), text.slice(from, from + valueBytes));
    }
  };
  await Promise.all(Array.from({ length: CALLERS }, caller));
}
