/**
 * Selects the shards to split, merge or migrate. Candidates are derived from policies and
 * statistics rather than stored, so policy changes and finished workflows take effect at once.
 */
import { MIGRATION_RETRY_MS } from "../../base/limits.ts";
import { loadRatio } from "../../base/policy.ts";
import {
  type DirectoryShard,
  type DirectoryState,
  type KeyspaceEntry,
  needsMigration,
} from "./state.ts";
import { isPublished } from "./workflow.ts";

/** Split candidates, and merge candidates, considered per planning pass. */
const CANDIDATES_OF_A_KIND = 5;

/** A shard above one of its policy's thresholds. */
export interface SplitCandidate {
  readonly kind: "split";
  readonly keyspace: KeyspaceEntry;
  readonly shard: DirectoryShard;
  readonly ratio: number;
  /** The end of its cooldown, in Unix milliseconds. */
  readonly eligibleAt: number;
}

/** Two neighbours that are small enough to be one. */
export interface MergeCandidate {
  readonly kind: "merge";
  readonly keyspace: KeyspaceEntry;
  /** The lower one, which receives. */
  readonly receiver: DirectoryShard;
  readonly sender: DirectoryShard;
  readonly ratio: number;
  readonly eligibleAt: number;
}

/** A shard that must migrate to another format or storage mode. */
export interface MigrationCandidate {
  readonly kind: "convert";
  readonly keyspace: KeyspaceEntry;
  readonly shard: DirectoryShard;
  readonly eligibleAt: number;
}

/** Migration candidates, including those in cooldown. */
export function migrationCandidates(state: DirectoryState): MigrationCandidate[] {
  const found: MigrationCandidate[] = [];
  for (const keyspace of state.keyspaces.values()) {
    for (const shard of keyspace.shards) {
      if (!needsMigration(keyspace, shard) || shard.lock !== null) continue;
      const pause = shard.changedBy === "attempt" ? MIGRATION_RETRY_MS : 0;
      found.push({ kind: "convert", keyspace, shard, eligibleAt: shard.changedAt + pause });
    }
  }
  return found;
}

/** Split candidates, highest ratio first, including those in cooldown. */
export function splitCandidates(state: DirectoryState, ineligiblePeriod: number): SplitCandidate[] {
  const found: SplitCandidate[] = [];
  for (const keyspace of state.keyspaces.values()) {
    let isBelowMaxShards: boolean | undefined;
    for (const shard of keyspace.shards) {
      const { statistics } = shard;
      if (shard.lock !== null || statistics === null || shard.end - shard.start < 2) continue;
      const ratio = loadRatio(keyspace.policy, statistics);
      if (!(ratio > 1) || statistics.keys < 2) continue;
      // Computed lazily, because it scans all workflows.
      isBelowMaxShards ??= pendingShards(state, keyspace) < keyspace.policy.maxShards;
      if (!isBelowMaxShards) break;
      const eligibleAt = canSkipCooldown(keyspace, shard)
        ? shard.changedAt
        : shard.changedAt + ineligiblePeriod;
      found.push({ kind: "split", keyspace, shard, ratio, eligibleAt });
    }
  }
  return found.sort((a, b) => b.ratio - a.ratio);
}

/** Merge candidates, lowest ratio first, including those in cooldown. */
export function mergeCandidates(state: DirectoryState, ineligiblePeriod: number): MergeCandidate[] {
  const found: MergeCandidate[] = [];
  for (const keyspace of state.keyspaces.values()) {
    const { policy, shards } = keyspace;
    if (!hasThreshold(keyspace) || shards.length <= policy.minShards) continue;
    if (remainingShards(state, keyspace) <= policy.minShards) continue;
    for (let at = 1; at < shards.length; at++) {
      const receiver = shards[at - 1];
      const sender = shards[at];
      if (!receiver?.statistics || !sender?.statistics) continue;
      if (!canMerge(keyspace, receiver) || !canMerge(keyspace, sender)) continue;
      const ratio = loadRatio(policy, {
        keys: receiver.statistics.keys + sender.statistics.keys,
        size: receiver.statistics.size + sender.statistics.size,
        load: receiver.statistics.load + sender.statistics.load,
      });
      if (!(ratio < policy.mergeThresholdRatio)) continue;
      const eligibleAt = Math.max(receiver.changedAt, sender.changedAt) + ineligiblePeriod;
      found.push({ kind: "merge", keyspace, receiver, sender, ratio, eligibleAt });
    }
  }
  return found.sort((a, b) => a.ratio - b.ratio);
}

/**
 * The first few candidates whose cooldown has ended. A wait longer than the period indicates clock
 * skew and is ignored.
 */
export function eligible<C extends { readonly eligibleAt: number }>(
  candidates: readonly C[],
  now: number,
  ineligiblePeriod: number,
): C[] {
  return candidates
    .filter(({ eligibleAt }) => eligibleAt <= now || eligibleAt > now + ineligiblePeriod)
    .slice(0, CANDIDATES_OF_A_KIND);
}

/**
 * Whether a shard from a split still exceeds a key count or size threshold. Unlike load, those are
 * known exactly, so a cooldown adds no information. The halves cannot qualify for a merge.
 */
function canSkipCooldown(
  { policy }: KeyspaceEntry,
  { changedBy, statistics }: DirectoryShard,
): boolean {
  if (changedBy !== "split" || statistics === null) return false;
  return loadRatio(policy, { ...statistics, load: 0 }) > 1;
}

/** A pending migration comes first. */
function canMerge(keyspace: KeyspaceEntry, shard: DirectoryShard): boolean {
  return shard.lock === null && !needsMigration(keyspace, shard);
}

function hasThreshold({ policy }: KeyspaceEntry): boolean {
  const { maxKeysPerShard, maxSizePerShard, maxLoadPerShard } = policy;
  return [maxKeysPerShard, maxSizePerShard, maxLoadPerShard].some((limit) => limit != null);
}

/** How many shards the keyspace has when every running split has succeeded. */
export function pendingShards(state: DirectoryState, keyspace: KeyspaceEntry): number {
  return keyspace.shards.length + unpublished(state, keyspace, "split");
}

/** How many shards the keyspace has when every running merge has succeeded. */
export function remainingShards(state: DirectoryState, keyspace: KeyspaceEntry): number {
  return keyspace.shards.length - unpublished(state, keyspace, "merge");
}

function unpublished(state: DirectoryState, { name }: KeyspaceEntry, kind: "split" | "merge") {
  let count = 0;
  for (const workflow of state.workflows.values()) {
    if (workflow.kind !== kind || workflow.keyspace !== name) continue;
    if (!isPublished(workflow) && workflow.step !== "abort") count++;
  }
  return count;
}
