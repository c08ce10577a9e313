/** When a shard is large or busy enough to split, under either kind of policy. */

import { isAutomatic, loadRatio, type ShardCounts } from "../../base/policy.ts";
import { pendingShards } from "../directory/start-transfers.ts";
import {
  type DirectoryShard,
  type DirectoryState,
  HASH_SPACE,
  needsMigration,
} from "../directory/state.ts";
import type { Action, ListedShard } from "./action.ts";
import { type Conditions, isReady } from "./admission.ts";
import { type ClusterLoad, mebibytes, type Shard } from "./cluster-load.ts";

/** The CPU time from which a shard is worth splitting. */
const SPLIT_CPU = 0.25;
/** Ends the splitting of a shard whose few hot keys have nearly the same hash. */
export const SPLIT_WIDTH_MIN: number = HASH_SPACE / 256;
/** The automatic policy splits a shard with more bytes. */
const SHARD_BYTES_MAX: number = 2 * 2 ** 30;
/** Its limit for members with little memory. Each shard has a fixed cost in memory too. */
const SHARD_BYTES_MIN: number = 32 * 2 ** 20;

/** The automatic policy's byte limit. A shard is evicted and loaded whole, in half of `memory`. */
export function shardBytesMax(memory: number): number {
  return Math.min(Math.max(memory / 2, SHARD_BYTES_MIN), SHARD_BYTES_MAX);
}

/** Splits the widest available shard of each keyspace that is below `minShards`. */
export function minShardsSplits(state: DirectoryState, conditions: Conditions): Action[] {
  const width = ({ start, end }: DirectoryShard) => end - start;
  const cooldownOf = (it: DirectoryShard) =>
    it.changedBy === "attempt" ? conditions.cooldownMs : 0;
  return [...state.keyspaces.values()].flatMap((keyspace): Action[] => {
    const { shards, policy } = keyspace;
    const [entry] = (shards.length < policy.minShards ? shards : [])
      .filter((it) => isReady(it, conditions, cooldownOf(it)) && !needsMigration(keyspace, it))
      .sort((a, b) => width(b) - width(a));
    if (entry === undefined || width(entry) < 2) return [];
    if (pendingShards(state, keyspace) >= policy.minShards) return [];
    // To keep ranges even, wait for wider busy shards if the halves would be below an equal share.
    const isNarrow = width(entry) / 2 < HASH_SPACE / policy.minShards;
    const isWiderAndBusy = (it: DirectoryShard) =>
      width(it) > width(entry) && it.lock !== null && !conditions.isDown(it.group);
    if (isNarrow && shards.some(isWiderAndBusy)) return [];
    return [{ kind: "split", shard: { keyspace, entry }, cooldownMs: 0 }];
  });
}

/** The shards above a threshold of an explicit policy, fullest first. */
export function aboveThresholds({ keyspaces }: DirectoryState): (ListedShard & ShardCounts)[] {
  const fullness = (it: ListedShard & ShardCounts) => loadRatio(it.keyspace.policy, it);
  return [...keyspaces.values()]
    .filter(({ policy }) => !isAutomatic(policy))
    .flatMap((keyspace) =>
      keyspace.shards.flatMap((entry) => {
        const counts = entry.statistics;
        return counts && loadRatio(keyspace.policy, counts) > 1
          ? { ...counts, keyspace, entry }
          : [];
      }),
    )
    .sort((a, b) => fullness(b) - fullness(a));
}

/**
 * Splits the shards above a threshold of an explicit policy. The half of a split that still has too
 * many keys or too much size needs no cooldown, because unlike its load those are known exactly.
 */
export function thresholdSplits(state: DirectoryState): Action[] {
  return aboveThresholds(state)
    .filter((shard) => obstacleToSplit(shard) === null)
    .map((shard) => {
      const isTooLarge = loadRatio(shard.keyspace.policy, { ...shard, load: 0 }) > 1;
      const isUrgent = isTooLarge && shard.entry.changedBy === "split";
      return { kind: "split", shard, ...(isUrgent && { cooldownMs: 0 }) };
    });
}

/** Splits the automatic shards that store too much, largest first. */
export function sizeSplits({ shards }: ClusterLoad): Action[] {
  return shards
    .filter((shard) => isOverfull(shard) && obstacleToSizeSplit(shard) === null)
    .sort((a, b) => b.bytes - a.bytes)
    .map((shard) => {
      const limit = mebibytes(shardBytesMax(shard.memory));
      const reason = `it stored ${mebibytes(shard.bytes)}, above the limit of ${limit}`;
      return { kind: "split", shard, reason };
    });
}

/** Whether an automatic shard is above its byte limit. */
export function isOverfull({ bytes, memory }: Shard): boolean {
  return bytes > shardBytesMax(memory);
}

/** Whether splitting an automatic shard lets two leaders share its load. */
export function gainsFromSplit(shard: Shard): boolean {
  return shard.cpu >= SPLIT_CPU && obstacleToLoadSplit(shard) === null;
}

/** Why no split lowers a shard's bytes. Beside a large key, the others have to half fill a shard. */
export function obstacleToSizeSplit(shard: Shard): string | null {
  const { bytes, keyBytes = 0, memory } = shard;
  if (bytes - keyBytes >= shardBytesMax(memory) / 2) return obstacleToSplit(shard);
  return `one key has ${mebibytes(keyBytes)} of that, and a key cannot be divided`;
}

/** Why no split divides a shard's load. */
export function obstacleToLoadSplit(shard: Shard): string | null {
  if (shard.hotKeyCpu <= shard.moduleCpu / 2) return obstacleToSplit(shard, 2 * SPLIT_WIDTH_MIN);
  return "one key causes most of the load, and a key cannot be divided";
}

/** Why a shard cannot split at all, or `null`. */
export function obstacleToSplit(
  { keyspace, entry, keys }: ListedShard & { readonly keys: number },
  widthMin = 2,
): string | null {
  const { maxShards } = keyspace.policy;
  if (keys < 2) return "it has no second key, and a key cannot be divided";
  if (keyspace.shards.length >= maxShards) return `the keyspace has its maxShards (${maxShards})`;
  return entry.end - entry.start < widthMin ? "its hash range is too narrow to split" : null;
}
