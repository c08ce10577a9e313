/** Aggregates a keyspace's history into rows: the heat map's accessible alternative. */
import type { BoundaryChange, Sample } from "../types.ts";
import { cellsOf, forwardFill, keysOf, numbersOf, totalOf } from "./cells.ts";
import { share } from "./format.ts";

/** The statistics of one time interval. */
export interface Slice {
  /** Its first and last sample, milliseconds since 1970. */
  readonly from: number;
  readonly to: number;
  /** The last known shard and key counts in the interval. */
  readonly shards: number;
  readonly keys: number | null;
  /** Mean load of the whole keyspace, while it was known. */
  readonly load: number | null;
  /** The range that was under the greatest load, and its part of the hash range. */
  readonly hottest: string;
  readonly splits: number;
  readonly merges: number;
}

const SLICE_MS = 30_000;

/** The slices, newest first. */
export function slicesOf(
  samples: readonly Sample[],
  marks: readonly BoundaryChange[],
  keyspace: string,
): Slice[] {
  const groups = new Map<number, Sample[]>();
  for (const sample of samples) {
    if (numbersOf(sample, keyspace) === undefined) continue;
    const slot = Math.floor(sample.at / SLICE_MS);
    const group = groups.get(slot);
    if (group === undefined) groups.set(slot, [sample]);
    else group.push(sample);
  }
  const own = marks.filter((mark) => mark.keyspace === keyspace);
  return [...groups].map(([slot, group]) => sliceOf(group, keyspace, inSlot(own, slot))).reverse();
}

function inSlot(marks: readonly BoundaryChange[], slot: number): BoundaryChange[] {
  return marks.filter(({ at }) => Math.floor(at / SLICE_MS) === slot);
}

function sliceOf(
  samples: readonly Sample[],
  keyspace: string,
  marks: readonly BoundaryChange[],
): Slice {
  const cells = samples.map((sample) => cellsOf(sample, keyspace));
  const last = cells.at(-1) ?? [];
  const loads = samples.flatMap((sample) => totalOf(sample, keyspace, "load") ?? []);
  const hot = cells.flat().reduce((a, b) => ((b.load ?? 0) > (a.load ?? 0) ? b : a), NOTHING);
  return {
    from: samples[0]?.at ?? 0,
    to: samples.at(-1)?.at ?? 0,
    shards: last.length,
    keys: forwardFill(samples.map(keysOfKeyspace(keyspace))).at(-1) ?? null,
    load: loads.length === 0 ? null : loads.reduce((a, b) => a + b) / loads.length,
    hottest: hot.load === 0 ? "none" : `from ${hot.start}, ${share(hot.start, hot.end)}`,
    splits: marks.filter(({ kind }) => kind === "split").length,
    merges: marks.filter(({ kind }) => kind === "merge").length,
  };
}

const NOTHING = { start: 0, end: 0, load: 0, keys: 0 };

function keysOfKeyspace(keyspace: string): (sample: Sample) => number | null {
  return (sample) => keysOf({ ...sample, cells: { only: numbersOf(sample, keyspace) ?? [] } });
}
