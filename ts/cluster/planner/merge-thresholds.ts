/**
 * When neighbours are small and calm enough to merge, under either kind of policy. The automatic
 * thresholds are far below those for a split, so steady load leads to a steady layout.
 */

import { isAutomatic, loadRatio } from "../../base/policy.ts";
import { type DirectoryState, needsMigration } from "../directory/state.ts";
import type { Action } from "./action.ts";
import {
  CALM,
  type ClusterLoad,
  isCheapAndSaturated,
  mebibytes,
  percent,
  type Shard,
} from "./cluster-load.ts";
import type { HasRelapsed, IsHeld } from "./holds.ts";
import { idsFitTogether } from "./id-lookups.ts";
import { shardBytesMax } from "./split-thresholds.ts";

/** The CPU time of two neighbours below which they merge. */
export const MERGE_CPU = 0.1;

/** Merges neighbours that are together below an explicit policy's ratio, emptiest first. */
export function thresholdMerges({ keyspaces }: DirectoryState): Action[] {
  const found: (Action & { readonly ratio: number })[] = [];
  for (const keyspace of keyspaces.values()) {
    const { policy, shards } = keyspace;
    const threshold = policy.maxKeysPerShard ?? policy.maxSizePerShard ?? policy.maxLoadPerShard;
    if (isAutomatic(policy) || threshold === undefined || shards.length <= policy.minShards)
      continue;
    for (const [at, entry] of shards.entries()) {
      const left = shards[at - 1];
      if (!left?.statistics || !entry.statistics) continue;
      if (needsMigration(keyspace, left) || needsMigration(keyspace, entry)) continue;
      const ratio = loadRatio(policy, left.statistics, entry.statistics);
      if (ratio < policy.mergeThresholdRatio)
        found.push({
          kind: "merge",
          shard: { keyspace, entry },
          into: { keyspace, entry: left },
          ratio,
        });
    }
  }
  return found.sort((a, b) => a.ratio - b.ratio);
}

/** Merges automatic neighbours that are small, unless being apart spreads their load. */
export function merges(
  { members, shards }: ClusterLoad,
  isHeld: IsHeld,
  hasRelapsed: HasRelapsed,
): Action[] {
  const actions: Action[] = [];
  const canMerge = (shard: Shard) => shard.isSettled && shard.isComplete && !isHeld(shard);
  for (let at = 1; at < shards.length; at++) {
    const [into, shard] = [shards[at - 1] as Shard, shards[at] as Shard];
    if (into.keyspace !== shard.keyspace || into.end !== shard.start) continue;
    const [bytes, cpu] = [into.bytes + shard.bytes, into.cpu + shard.cpu];
    const isSmall = bytes < shardBytesMax(Math.min(into.memory, shard.memory)) / 2;
    if (!isSmall || !idsFitTogether(into, shard) || !canMerge(into) || !canMerge(shard)) continue;
    const leader = into.leader === shard.leader ? members.get(shard.leader) : undefined;
    const needsNoRelief =
      leader !== undefined &&
      (leader.peak < CALM ||
        [into, shard].every((it) => isCheapAndSaturated(it, leader) && !hasRelapsed(it)));
    if (cpu >= MERGE_CPU && !needsNoRelief) continue;
    const reason = `together they stored ${mebibytes(bytes)} and took ${percent(cpu)} of a thread`;
    actions.push({ kind: "merge", shard, into, reason });
    at++;
  }
  return actions;
}
