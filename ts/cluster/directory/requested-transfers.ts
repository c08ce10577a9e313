/** Explicitly requested splits and merges. */
import { TRANSFERS_AT_ONCE } from "../../base/limits.ts";
import { pendingShards, remainingShards } from "./candidates.ts";
import type { DirectoryErrorCode, MergeShard, SplitShard } from "./commands.ts";
import { runningTransfers, startMerge, startSplit } from "./plan.ts";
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

/** Starts a split or merge regardless of statistics. Shard count and concurrency limits apply. */
export function startRequestedTransfer(
  state: DirectoryState,
  command: SplitShard | MergeShard,
): Started | NotStarted {
  for (const keyspace of state.keyspaces.values()) {
    const at = keyspace.shards.findIndex(({ name }) => name === command.shard);
    const shard = keyspace.shards[at];
    if (shard === undefined) continue;
    const busy = busyReason(state, shard);
    if (busy !== null) return busy;
    // No lease, so that the directory's leader can claim it.
    const lease = { ...command, lockPeriod: 0 };
    const id = state.nextWorkflow;
    const next =
      command.type === "split"
        ? split(state, keyspace, shard, (candidate) => startSplit(state, candidate, lease))
        : merge(state, keyspace, at, (candidate) => startMerge(state, candidate, lease));
    if ("code" in next) return next;
    return { workflow: next.workflows.get(id) as Workflow, state: next };
  }
  return { code: "NO_SUCH_SHARD", message: `there is no shard ${command.shard}` };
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
  start: (candidate: { keyspace: KeyspaceEntry; shard: DirectoryShard }) => DirectoryState,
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
  return start({ keyspace, shard });
}

function merge(
  state: DirectoryState,
  keyspace: KeyspaceEntry,
  at: number,
  start: (candidate: {
    keyspace: KeyspaceEntry;
    receiver: DirectoryShard;
    sender: DirectoryShard;
  }) => DirectoryState,
): DirectoryState | NotStarted {
  const [receiver, sender] = [keyspace.shards[at - 1], keyspace.shards[at] as DirectoryShard];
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
  return busyReason(state, receiver) ?? start({ keyspace, receiver, sender });
}
