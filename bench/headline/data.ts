/** The headline data set and its access distribution. */
import { KEYS } from "../contenders/contender.ts";
import { VALUE_BYTES, ZIPF_EXPONENT } from "../key-load.ts";

/** All keys, most popular first. They have equal lengths, so none is a prefix of another. */
export const KEY_NAMES: readonly string[] = Array.from(
  { length: KEYS },
  (_, rank) => `key-${String((rank * 7919) % KEYS).padStart(4, "0")}`,
);

let writes = 0;

/** A value that names its key and differs from every other value of the run. */
export function newValue(key: string): string {
  return `${key} ${process.pid} ${writes++} `.padEnd(VALUE_BYTES, "x");
}

/** Throws unless `value` was made for `key`. */
export function checkValue(key: string, value: unknown): void {
  if (typeof value === "string" && value.length === VALUE_BYTES && value.startsWith(key)) return;
  throw new Error(
    `a read of ${key} returned ${JSON.stringify(value)}, which was not written to it`,
  );
}

/** Draws keys from a discrete Zipf distribution, ahead of the measurement. */
export function drawKeys(count: number): string[] {
  let total = 0;
  const cumulative = Float64Array.from(KEY_NAMES, (_, rank) => {
    total += (rank + 1) ** -ZIPF_EXPONENT;
    return total;
  });
  return Array.from({ length: count }, () => {
    const point = Math.random() * total;
    let low = 0;
    for (let high = KEYS - 1; low < high; ) {
      const middle = (low + high) >> 1;
      if ((cumulative[middle] ?? total) > point) high = middle;
      else low = middle + 1;
    }
    return KEY_NAMES[low] ?? "";
  });
}

/** Calls `write` for every key, with bounded concurrency. */
export async function forEachKey(write: (key: string) => Promise<unknown>): Promise<void> {
  const keys = KEY_NAMES.values();
  const caller = async () => {
    for (const key of keys) await write(key);
  };
  await Promise.all(Array.from({ length: 256 }, caller));
}
