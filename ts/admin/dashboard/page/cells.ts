/** Reads the cells of samples. Pure. */
import { CELL_NUMBERS, HASHES, type Sample } from "../types.ts";
import type { Metric } from "./model.ts";

/** The statistics of one or more shards in a sample; `null` if not yet reported. */
export interface Cell {
  readonly start: number;
  readonly end: number;
  readonly load: number | null;
  readonly keys: number | null;
}

/** A keyspace's raw cells. Checks own properties, since its name may be `constructor`. */
export function numbersOf(
  { cells }: Sample,
  keyspace: string,
): Sample["cells"][string] | undefined {
  return Object.hasOwn(cells, keyspace) ? cells[keyspace] : undefined;
}

/** The cells of a keyspace in a sample, in order of hash values. */
export function cellsOf(sample: Sample, keyspace: string): Cell[] {
  const numbers = numbersOf(sample, keyspace) ?? [];
  const found: Cell[] = [];
  for (let at = 0; at < numbers.length; at += CELL_NUMBERS) {
    const [start = 0, load = null, keys = null] = numbers.slice(at, at + CELL_NUMBERS);
    found.push({ start: start ?? 0, end: numbers[at + CELL_NUMBERS] ?? HASHES, load, keys });
  }
  return found;
}

/** A keyspace's total in a sample; `null` if it is absent or a shard has not reported. */
export function totalOf(sample: Sample, keyspace: string, metric: Metric): number | null {
  const values = cellsOf(sample, keyspace).map((cell) => cell[metric]);
  if (values.length === 0 || values.includes(null)) return null;
  return values.reduce<number>((sum, value) => sum + (value ?? 0), 0);
}

/** The largest cell value in the samples, at least 1. */
export function maxValue(samples: readonly Sample[], keyspace: string, metric: Metric): number {
  let max = 1;
  for (const sample of samples) {
    for (const cell of cellsOf(sample, keyspace)) max = Math.max(max, cell[metric] ?? 0);
  }
  return max;
}

/** The keys of all keyspaces in a sample; `null` while some are not counted. */
export function keysOf({ cells }: Sample): number | null {
  let keys = 0;
  for (const numbers of Object.values(cells)) {
    for (let at = CELL_NUMBERS - 1; at < numbers.length; at += CELL_NUMBERS) {
      const some = numbers[at] ?? null;
      if (some === null) return null;
      keys += some;
    }
  }
  return keys;
}

/** Fills gaps in a time series with the last known value. */
export function forwardFill(values: readonly (number | null)[]): (number | null)[] {
  let last: number | null = null;
  return values.map((value) => {
    last = value ?? last;
    return last;
  });
}
