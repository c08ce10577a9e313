/**
 * Decides which of the rules' actions start now.
 *
 * A transfer on a leaderless shard stalls but keeps its concurrency slot. To keep one keyspace from
 * starving the others, no transfer starts if the module is unbound or a shard is down, and a
 * keyspace that depends on few nodes leaves the last slot free. Other keyspaces may use it: splits
 * come in powers of two, and eight would take twice as long in seven slots.
 */

import { TRANSFERS_AT_ONCE } from "../../base/limits.ts";
import { pendingShards, remainingShards } from "../directory/start-transfers.ts";
import { type DirectoryShard, type DirectoryState, isLegacyShard } from "../directory/state.ts";
import { isTransfer } from "../directory/workflow.ts";
import type { Action } from "./action.ts";

/** Once all other transfers have run this long, the last slot is reserved for other keyspaces. */
export const STALLED_AFTER_MS = 5_000;

/** The leader's local, unreplicated knowledge of the cluster. */
export interface Conditions {
  now(): number;
  /** The reachable nodes that have a keyspace's module. "few" also covers few replicas. */
  coverage(keyspace: string): "none" | "few" | "all";
  /** Whether a group's quorum is unreachable or its local replica is unreadable. */
  isDown(group: number): boolean;
  /** The option `shardIneligiblePeriodAfterSplitOrMerge`. */
  readonly cooldownMs: number;
}

/** Whether a shard is free, available and past its cooldown. One from the future is clock skew. */
export function isReady(
  { lock, group, changedAt }: DirectoryShard,
  conditions: Conditions,
  cooldownMs: number = conditions.cooldownMs,
): boolean {
  const age = conditions.now() - changedAt;
  return lock === null && (age >= cooldownMs || age < 0) && !conditions.isDown(group);
}

/** The actions that can start together. Earlier ones have priority. */
export function admit(
  actions: readonly Action[],
  state: DirectoryState,
  conditions: Conditions,
): Action[] {
  const transfers = [...state.workflows.values()].filter(isTransfer);
  const old = transfers.filter(
    (it) => Math.abs(conditions.now() - it.startedAt) >= STALLED_AFTER_MS,
  );
  const isStalled = old.length >= TRANSFERS_AT_ONCE - 1;
  /** The keyspace of each transfer that runs or has been admitted. */
  const slots = transfers.map(({ keyspace }) => keyspace);
  const [admitted, taken] = [[] as Action[], new Set<DirectoryShard>()];

  const mayTransfer = ({ kind, shard: { keyspace, entry } }: Action) => {
    const { name, policy } = keyspace;
    const own = slots.filter((it) => it === name).length;
    // Calls wait for a legacy shard's conversion, so it does not wait for other keyspaces.
    const isUrgent = kind === "convert" && isLegacyShard(keyspace, entry);
    const free = TRANSFERS_AT_ONCE - (isUrgent ? own : slots.length);
    const coverage = free > 0 ? conditions.coverage(name) : "none";
    if (coverage === "none") return false;
    if (free === 1 && !isUrgent && (isStalled ? own > 0 : coverage !== "all")) return false;
    const alike = admitted.filter(
      (it) => it.kind === kind && it.shard.keyspace === keyspace,
    ).length;
    if (kind === "split") return pendingShards(state, keyspace) + alike < policy.maxShards;
    return kind !== "merge" || remainingShards(state, keyspace) - alike > policy.minShards;
  };

  for (const action of actions) {
    const { kind, shard, cooldownMs } = action;
    const shards = kind === "merge" ? [shard.entry, action.into.entry] : [shard.entry];
    if (shards.some((it) => taken.has(it) || !isReady(it, conditions, cooldownMs))) continue;
    if (kind !== "move" && !mayTransfer(action)) continue;
    if (kind !== "move") slots.push(shard.keyspace.name);
    for (const it of shards) taken.add(it);
    admitted.push(action);
  }
  return admitted;
}
