/** Computes the segments of the range bar. */
import { DASHBOARD_CELLS_MAX } from "../../../base/limits.ts";
import type { KeyspaceSummary, Sample, ShardSummary } from "../types.ts";
import { cellsOf } from "./cells.ts";
import { compact, pluralize, share } from "./format.ts";
import type { Metric } from "./model.ts";

/** One shard, or several adjacent ones if the keyspace has many. */
export interface Segment {
  readonly key: string;
  readonly start: number;
  readonly end: number;
  /** The shard's name; empty for several. */
  readonly name: string;
  /** `null`: not counted yet. */
  readonly value: number | null;
  /** Whether it is being split or merged. */
  readonly moves: boolean;
  /** The tooltip. */
  readonly title: string;
}

/** Returns segments that cover the hash space, in order. */
export function segmentsOf(keyspace: KeyspaceSummary, sample: Sample, metric: Metric): Segment[] {
  const { name, shards, count } = keyspace;
  if (count <= DASHBOARD_CELLS_MAX && count === shards.length) {
    return shards.map((shard) => segmentOf(shard, metric));
  }
  return cellsOf(sample, name).map((cell) => {
    const { start, end, load, keys } = cell;
    const title = `several shards, ${share(start, end)} of the hash range, ${figures(keys, load)}`;
    return { key: `${start}`, start, end, name: "", value: cell[metric], moves: false, title };
  });
}

function segmentOf(shard: ShardSummary, metric: Metric): Segment {
  const { name, start, end, keys, load, doing } = shard;
  const moves = doing === null ? "" : `, ${doing}`;
  const title = `${name}: ${share(start, end)} of the hash range, ${figures(keys, load)}${moves}`;
  return { key: name, start, end, name, value: shard[metric], moves: doing !== null, title };
}

function figures(keys: number | null, load: number | null): string {
  if (keys === null || load === null) return "keys and load unknown";
  return `${pluralize(keys, "key")}, load ${compact(load)}`;
}
