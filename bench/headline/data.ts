/** The headline data sets and their access distribution. */
import { VALUE_BYTES, ZIPF_EXPONENT } from "../key-load.ts";
import { type DataSet, SMALL_DATA } from "./scenarios.ts";

/** A prime that scatters the popular keys over the names. */
const SCATTER = 7919;
const FILL_CALLERS = 1024;
const ZIPF_DRAWS = 2 ** 19;

/** A name that is unique to the data set. */
export function nameOf(data: DataSet): string {
  const { keys, shards, stores, hasQuotas, isIndexed, isShop, part } = data;
  if (isShop || part) return `${part ?? "shop"}-${keys}`;
  const layout = `${shards ? `-on-${shards}` : ""}${stores ? `-in-${stores}` : ""}`;
  return `${isIndexed ? "indexed" : hasQuotas ? "quotas" : "store"}-${keys}${layout}`;
}

/** The key with a popularity rank. All have equal lengths, so none is a prefix of another. */
export function keyAt({ keys }: DataSet, rank: number): string {
  const number = keys % SCATTER === 0 ? rank : (rank * SCATTER) % keys;
  return `key-${String(number).padStart(String(keys - 1).length, "0")}`;
}

/** The number in a key's name. */
export function numberOf(key: string): number {
  return Number(key.slice("key-".length));
}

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
export function drawKeys(data: DataSet, count: number): string[] {
  const cumulative = new Float64Array(data.keys);
  let total = 0;
  for (let rank = 0; rank < data.keys; rank++) {
    total += (rank + 1) ** -ZIPF_EXPONENT;
    cumulative[rank] = total;
  }
  const names = new Map<number, string>();
  return Array.from({ length: count }, () => {
    const point = Math.random() * total;
    let low = 0;
    for (let high = data.keys - 1; low < high;) {
      const middle = (low + high) >> 1;
      if ((cumulative[middle] ?? total) > point) high = middle;
      else low = middle + 1;
    }
    const name = names.get(low) ?? keyAt(data, low);
    names.set(low, name);
    return name;
  });
}

/**
 * Returns the source of a process's keys. Those of other data sets than the small one are uniform
 * and drawn for each call, because popular keys or a repeating list would stay in the caches.
 */
export function keySource(data: DataSet): () => string {
  if (data.keys !== SMALL_DATA.keys)
    return () => keyAt(data, Math.floor(Math.random() * data.keys));
  const drawn = drawKeys(data, ZIPF_DRAWS);
  let next = 0;
  return () => {
    next = (next + 1) % ZIPF_DRAWS;
    return drawn[next] ?? "";
  };
}

/** Calls `write` for every key, with bounded concurrency. */
export async function forEachKey(
  data: DataSet,
  write: (key: string) => Promise<unknown>,
): Promise<void> {
  let rank = 0;
  const caller = async () => {
    while (rank < data.keys) await write(keyAt(data, rank++));
  };
  await Promise.all(Array.from({ length: FILL_CALLERS }, caller));
}
