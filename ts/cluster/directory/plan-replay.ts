/**
 * The `plan` command, with which releases up to 0.4.0 chose transfers while applying the log.
 *
 * It is frozen, including its use of `loadRatio`: stored logs must replay to
 * the same result. Today's rules are in `cluster/planner/`.
 */
import { MIGRATION_RETRY_MS, TRANSFERS_AT_ONCE } from "../../base/limits.ts";
import { loadRatio } from "../../base/policy.ts";
import type { Plan } from "./commands.ts";
import {
  enableNativeShards,
  pendingShards,
  remainingShards,
  runningTransfers,
  startMerge,
  startMigration,
  startSplit,
} from "./start-transfers.ts";
import { type DirectoryState, type KeyspaceEntry, needsMigration } from "./state.ts";

/** Of the candidates of one kind whose cooldown has ended, the first with the lowest rank starts. */
interface Candidate {
  readonly rank: number;
  readonly eligibleAt: number;
  start(): DirectoryState;
}

type Candidates = (state: DirectoryState, keyspace: KeyspaceEntry, plan: Plan) => Candidate[];

/** Starts the workflows that are due. Returns their ids and the new state. */
export function replayPlan(
  before: DirectoryState,
  plan: Plan,
): { started: number[]; state: DirectoryState } {
  const started: number[] = [];
  let state = plan.keepsShards === true ? enableNativeShards(before) : before;
  const first = (candidates: Candidates, period: number) =>
    [...state.keyspaces.values()]
      .flatMap((keyspace) => candidates(state, keyspace, plan))
      // A wait longer than the period indicates clock skew.
      .filter(({ eligibleAt }) => eligibleAt <= plan.now || eligibleAt > plan.now + period)
      .sort((a, b) => a.rank - b.rank)[0];
  while (runningTransfers(state) < TRANSFERS_AT_ONCE) {
    const next =
      first(migrations, MIGRATION_RETRY_MS) ??
      first(splits, plan.ineligiblePeriod) ??
      first(merges, plan.ineligiblePeriod);
    if (next === undefined) break;
    started.push(state.nextWorkflow);
    state = next.start();
  }
  return { started, state };
}

const migrations: Candidates = (state, keyspace, plan) =>
  keyspace.shards
    .filter((shard) => needsMigration(keyspace, shard) && shard.lock === null)
    .map((shard) => ({
      rank: 0,
      eligibleAt: shard.changedAt + (shard.changedBy === "attempt" ? MIGRATION_RETRY_MS : 0),
      start: () => startMigration(state, keyspace, shard, plan),
    }));

const splits: Candidates = (state, keyspace, plan) =>
  keyspace.shards.flatMap((shard) => {
    const [{ policy }, { statistics, changedAt }] = [keyspace, shard];
    if (shard.lock !== null || statistics === null || shard.end - shard.start < 2) return [];
    const ratio = loadRatio(policy, statistics);
    if (!(ratio > 1) || statistics.keys < 2) return [];
    if (pendingShards(state, keyspace) >= policy.maxShards) return [];
    const skips = shard.changedBy === "split" && loadRatio(policy, { ...statistics, load: 0 }) > 1;
    const eligibleAt = skips ? changedAt : changedAt + plan.ineligiblePeriod;
    return { rank: -ratio, eligibleAt, start: () => startSplit(state, keyspace, shard, plan) };
  });

const merges: Candidates = (state, keyspace, plan) => {
  const { policy, shards } = keyspace;
  const threshold = policy.maxKeysPerShard ?? policy.maxSizePerShard ?? policy.maxLoadPerShard;
  if (threshold === undefined || shards.length <= policy.minShards) return [];
  if (remainingShards(state, keyspace) <= policy.minShards) return [];
  return shards.flatMap((sender, at) => {
    const receiver = shards[at - 1];
    if (!receiver?.statistics || !sender.statistics) return [];
    if ([receiver, sender].some((it) => it.lock !== null || needsMigration(keyspace, it)))
      return [];
    const rank = loadRatio(policy, receiver.statistics, sender.statistics);
    if (!(rank < policy.mergeThresholdRatio)) return [];
    const eligibleAt = Math.max(receiver.changedAt, sender.changedAt) + plan.ineligiblePeriod;
    return { rank, eligibleAt, start: () => startMerge(state, keyspace, receiver, sender, plan) };
  });
};
