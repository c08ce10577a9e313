/**
 * Keeps the lookups of idempotency keys fast. A lookup asks every segment of its shard, so the
 * automatic policy splits a shard that has many. That makes no room in any node's budget.
 */

import type { Action } from "./action.ts";
import { type ClusterLoad, mebibytes, type Shard } from "./cluster-load.ts";
import type { IdLoad } from "./load-reporter.ts";
import { obstacleToSplit, SPLIT_WIDTH_MIN } from "./split-thresholds.ts";

/** The ids that one shard searches quickly enough, and the share of them from which it splits. */
const SHARD_ID_BYTES: number = 384 * 2 ** 20;
const SPLIT_SHARE = 0.75;
/** A neighbour with less than this share of a shard's ids shows that they are not spread evenly. */
const NEIGHBOUR_SHARE_MIN = 1 / 8;

/** What a leader reports about a shard with these bytes of ids. */
export function idLoad(bytes: number): IdLoad {
  return { bytes, capacity: SHARD_ID_BYTES, used: bytes / SHARD_ID_BYTES };
}

/**
 * Splits the shards with many ids, once their neighbours have reported. A shard that has just split
 * may still be freeing the ids that it gave away.
 */
export function idSplits({ shards }: ClusterLoad): Action[] {
  return shards.flatMap((shard, at): Action | [] => {
    const { ids, keyspace, entry } = shard;
    if (ids === undefined || ids.used < SPLIT_SHARE || !shard.isSettled) return [];
    const neighbours = [shards[at - 1], shards[at + 1]].filter(
      (it): it is Shard =>
        it?.keyspace === keyspace && (it.end === shard.start || it.start === shard.end),
    );
    const edges = [keyspace.shards[0], keyspace.shards.at(-1)].filter((it) => it === entry);
    if (neighbours.length + edges.length < 2 || isUneven(shard, ids.bytes, neighbours)) return [];
    if (obstacleToSplit(shard, 2 * SPLIT_WIDTH_MIN) !== null) return [];
    return { kind: "split", shard, reason: `its idempotency keys took ${mebibytes(ids.bytes)}` };
  });
}

/** Whether the ids of two shards would be far from splitting one. */
export function idsFitTogether({ ids: left }: Shard, { ids: right }: Shard): boolean {
  return (left?.used ?? 0) + (right?.used ?? 0) < 1 / 2;
}

/** Ids are not counted by key, so it takes one split to find that few keys have most of them. */
function isUneven(shard: Shard, bytes: number, neighbours: readonly Shard[]): boolean {
  const isSparse = ({ start, end, ids }: Shard) =>
    end - start >= shard.end - shard.start && (ids?.bytes ?? 0) < bytes * NEIGHBOUR_SHARE_MIN;
  return neighbours.some(isSparse);
}
