/** How the automatic policy treats shards that fill up with idempotency keys. */

import type { Action } from "./action.ts";
import { type ClusterLoad, mebibytes, percent, type Shard } from "./cluster-load.ts";
import { obstacleToSplit, SPLIT_WIDTH_MIN } from "./split-thresholds.ts";

/** The used share of its capacity from which a shard splits, so that it need not refuse an id. */
export const IDS_CROWDED = 0.75;
/** A neighbour with less than this share of a shard's ids shows that they are not spread evenly. */
const NEIGHBOUR_SHARE_MIN = 1 / 8;
/** The ids up to which shards split even on members with little memory. */
const ALL_ID_BYTES_MIN: number = 32 * 2 ** 20;

/** A shard that is nearly full of ids, and why no split helps. */
interface CrowdedShard {
  readonly shard: Shard;
  readonly finding: string;
  readonly obstacle: string | null;
}

/** Describes how much of its capacity a shard uses. */
export function idsFinding(used: number): string {
  const usage = `its idempotency keys use ${percent(used)} of its capacity`;
  return used < 1 ? usage : `${usage} and it refuses new ones`;
}

/** The shards that are nearly full of ids. Omits those whose neighbours have not reported yet. */
export function crowdedShards({ shards }: ClusterLoad): CrowdedShard[] {
  const allBytes = shards.reduce((sum, { ids }) => sum + (ids?.bytes ?? 0), 0);
  return shards.flatMap((shard, at) => {
    const { ids, keyspace, entry } = shard;
    if (ids === undefined || ids.used < IDS_CROWDED) return [];
    const neighbours = [shards[at - 1], shards[at + 1]].filter(
      (it): it is Shard =>
        it?.keyspace === keyspace && (it.end === shard.start || it.start === shard.end),
    );
    const edges = [keyspace.shards[0], keyspace.shards.at(-1)].filter((it) => it === entry);
    if (neighbours.length + edges.length < 2) return [];
    const obstacle =
      obstacleToSplit(shard, 2 * SPLIT_WIDTH_MIN) ??
      unevenness(shard, ids.bytes, neighbours) ??
      lackOfMemory(shard, allBytes);
    return { shard, finding: idsFinding(ids.used), obstacle };
  });
}

/**
 * Splits the shards that are nearly full of ids. Each half gets the whole capacity. A shard that
 * has just split may still be freeing the ids that it gave away.
 */
export function idSplits(load: ClusterLoad): Action[] {
  return crowdedShards(load)
    .filter(({ shard, obstacle }) => obstacle === null && shard.isSettled)
    .map(({ shard, finding }) => ({ kind: "split", shard, reason: finding }));
}

/** Whether the ids of two shards would use less than half of one's capacity. */
export function idsFitTogether({ ids: left }: Shard, { ids: right }: Shard): boolean {
  const capacity = Math.min(left?.capacity ?? Infinity, right?.capacity ?? Infinity);
  return (left?.bytes ?? 0) + (right?.bytes ?? 0) < capacity / 2;
}

/** Ids are not counted by key, so it takes one split to find that few keys have most of them. */
function unevenness(shard: Shard, bytes: number, neighbours: readonly Shard[]): string | null {
  const isSparse = ({ start, end, ids }: Shard) =>
    end - start >= shard.end - shard.start && (ids?.bytes ?? 0) < bytes * NEIGHBOUR_SHARE_MIN;
  return neighbours.some(isSparse) ? "few keys have most of them" : null;
}

/** Ids cannot be evicted, and a round of splits doubles the room for them. */
function lackOfMemory({ memory }: Shard, allBytes: number): string | null {
  if (allBytes < Math.max(memory / 2, ALL_ID_BYTES_MIN)) return null;
  return `those of all shards take ${mebibytes(allBytes)}, too much of the memory option for a split`;
}
