/** The splits, merges and moves that the planner or an operator has decided on. */
import { TRANSFERS_AT_ONCE } from "../../base/limits.ts";
import type {
  DirectoryErrorCode,
  MergeShard,
  MoveShard,
  SplitShard,
  WorkflowLease,
} from "./commands.ts";
import {
  findShard,
  pendingShards,
  remainingShards,
  runningTransfers,
  startMerge,
  startMigration,
  startSplit,
} from "./start-transfers.ts";
import {
  type DirectoryShard,
  type DirectoryState,
  type KeyspaceEntry,
  needsMigration,
} from "./state.ts";
import type { Workflow } from "./workflow.ts";

/** Why a split or merge was not started. */
export interface NotStarted {
  readonly code: DirectoryErrorCode;
  readonly message: string;
}

/** A workflow that was started, and the state with it. */
export interface Started {
  readonly workflow: Workflow;
  readonly state: DirectoryState;
}

/** Starts a transfer regardless of statistics. Shard count and concurrency limits apply. */
export function startRequestedTransfer(
  state: DirectoryState,
  command: SplitShard | MergeShard | MoveShard,
): Started | NotStarted {
  const found = findShard(state, command.shard);
  if (found === undefined)
    return { code: "NO_SUCH_SHARD", message: `there is no shard ${command.shard}` };
  // No lease, so that the directory's leader can claim it.
  const lease = { ...command, lockPeriod: 0 };
  const start = { split, merge, move }[command.type];
  const next = busyReason(state, found.shard) ?? start(state, found.keyspace, found.shard, lease);
  if ("code" in next) return next;
  return { workflow: next.workflows.get(state.nextWorkflow) as Workflow, state: next };
}

function busyReason(state: DirectoryState, { name, lock }: DirectoryShard): NotStarted | null {
  if (lock !== null) {
    const kind = state.workflows.get(lock)?.kind ?? "workflow";
    return {
      code: "SHARD_BUSY",
      message: `a ${kind} runs on shard ${name}; retry when it has finished`,
    };
  }
  if (runningTransfers(state) < TRANSFERS_AT_ONCE) return null;
  const message = `${TRANSFERS_AT_ONCE} transfers are already running; retry when one has finished`;
  return { code: "SHARD_BUSY", message };
}

function split(
  state: DirectoryState,
  keyspace: KeyspaceEntry,
  shard: DirectoryShard,
  lease: WorkflowLease,
): DirectoryState | NotStarted {
  const { maxShards } = keyspace.policy;
  if (pendingShards(state, keyspace) >= maxShards) {
    const message = `keyspace ${keyspace.name} has its maxShards (${maxShards}); raise maxShards in its policy`;
    return { code: "SPLIT_IMPOSSIBLE", message };
  }
  if (shard.end - shard.start < 2) {
    const message = `shard ${shard.name} owns a single hash value and cannot be divided`;
    return { code: "SPLIT_IMPOSSIBLE", message };
  }
  return startSplit(state, keyspace, shard, lease);
}

function move(
  state: DirectoryState,
  keyspace: KeyspaceEntry,
  shard: DirectoryShard,
  command: WorkflowLease & Partial<Pick<MoveShard, "group">>,
): DirectoryState | NotStarted {
  if (shard.group === command.group && !needsMigration(keyspace, shard))
    return startMigration(state, keyspace, shard, command, shard.name);
  return {
    code: "SHARD_BUSY",
    message: `shard ${shard.name} has just moved, or is about to migrate`,
  };
}

function merge(
  state: DirectoryState,
  keyspace: KeyspaceEntry,
  sender: DirectoryShard,
  lease: WorkflowLease,
): DirectoryState | NotStarted {
  const receiver = keyspace.shards[keyspace.shards.indexOf(sender) - 1];
  if (receiver === undefined) {
    const message = `shard ${sender.name} is the first of its keyspace: no shard on its left to merge into`;
    return { code: "MERGE_IMPOSSIBLE", message };
  }
  const old = [receiver, sender].find((shard) => needsMigration(keyspace, shard));
  if (old !== undefined) {
    const message = `shard ${old.name} is about to migrate; retry when the migration has finished`;
    return { code: "SHARD_BUSY", message };
  }
  const { minShards } = keyspace.policy;
  if (remainingShards(state, keyspace) <= minShards) {
    const message = `keyspace ${keyspace.name} has its minShards (${minShards}); lower minShards in its policy`;
    return { code: "MERGE_IMPOSSIBLE", message };
  }
  return busyReason(state, receiver) ?? startMerge(state, keyspace, receiver, sender, lease);
}
