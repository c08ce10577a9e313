/** When a shard is large or busy enough to split. */

import { HASH_SPACE } from "../directory/state.ts";
import type { Action } from "./action.ts";
import { type ClusterLoad, mebibytes, type Shard } from "./cluster-load.ts";

/** The CPU time from which a shard is worth splitting. */
const SPLIT_CPU = 0.25;
/** Ends the splitting of a shard whose few hot keys have nearly the same hash. */
const SPLIT_WIDTH_MIN: number = HASH_SPACE / 256;
/** The automatic policy splits a shard with more bytes. */
const SHARD_BYTES_MAX: number = 256 * 2 ** 20;
/** Its limit for members with little memory. Each shard has a fixed cost in memory too. */
const SHARD_BYTES_MIN: number = 32 * 2 ** 20;

/** The automatic policy's byte limit. A shard is evicted and loaded whole, in half of `memory`. */
export function shardBytesMax(memory: number): number {
  return Math.min(Math.max(memory / 2, SHARD_BYTES_MIN), SHARD_BYTES_MAX);
}

/** Splits the shards that store too much, largest first. */
export function sizeSplits({ shards }: ClusterLoad): Action[] {
  return shards
    .filter((shard) => shard.bytes > shardBytesMax(shard.memory) && canSplit(shard, 2))
    .filter((shard) => !isMostlyOneKey(shard))
    .sort((a, b) => b.bytes - a.bytes)
    .map((shard) => {
      const limit = mebibytes(shardBytesMax(shard.memory));
      const reason = `it stored ${mebibytes(shard.bytes)}, above the limit of ${limit}`;
      return { kind: "split", shard, reason };
    });
}

/** No split divides a key. The other keys are split away once they would half fill a shard. */
function isMostlyOneKey({ bytes, keyBytes = 0, memory }: Shard): boolean {
  return bytes - keyBytes < shardBytesMax(memory) / 2;
}

/** No split divides a single key's load. */
export function gainsFromSplit(shard: Shard): boolean {
  const hasHotKey = shard.hotKeyCpu > shard.moduleCpu / 2;
  return shard.cpu >= SPLIT_CPU && !hasHotKey && canSplit(shard, 2 * SPLIT_WIDTH_MIN);
}

function canSplit({ entry, keyspace, keys }: Shard, widthMin: number): boolean {
  const hasRoom = keyspace.shards.length < keyspace.policy.maxShards;
  return hasRoom && entry.lock === null && keys >= 2 && entry.end - entry.start >= widthMin;
}
