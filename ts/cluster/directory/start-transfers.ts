/** Adds the workflows of splits, merges and migrations, and counts those that are running. */
import { isInMemory } from "../../base/durability.ts";
import type { ConvertShard, SplitShard, WorkflowLease } from "./commands.ts";
import {
  type DirectoryShard,
  type DirectoryState,
  type KeyspaceEntry,
  needsMigration,
  shardName,
  successorName,
  withKeyspace,
  withShards,
  withWorkflow,
} from "./state.ts";
import {
  isPublished,
  isTransfer,
  type MergeWorkflow,
  type MigrationWorkflow,
  type SplitWorkflow,
  type TransferWorkflow,
  workflowToken,
} from "./workflow.ts";

/**
 * Switches keyspaces to native shards and marks their existing shards for migration. Keyspaces with
 * a running workflow are skipped, because a group being created cannot change its format.
 */
export function enableNativeShards(state: DirectoryState): DirectoryState {
  return idleLegacyKeyspaces(state).reduce((next, keyspace) => {
    const settings = { ...keyspace.settings, isKept: true };
    const shards = keyspace.shards.map((shard) => ({ ...shard, isToConvert: true as const }));
    return withKeyspace(next, { ...keyspace, settings, shards });
  }, state);
}

function idleLegacyKeyspaces({ keyspaces, workflows }: DirectoryState): KeyspaceEntry[] {
  const busy = new Set(Array.from(workflows.values(), ({ keyspace }) => keyspace));
  return [...keyspaces.values()].filter(
    ({ name, settings }) => settings.isKept !== true && !busy.has(name),
  );
}

/** Starts a shard's migration, unless it needs none or is busy. */
export function startConversion(before: DirectoryState, command: ConvertShard): DirectoryState {
  const state = enableNativeShards(before);
  const found = findShard(state, command.shard);
  if (found?.shard.lock !== null || !needsMigration(found.keyspace, found.shard)) return state;
  return startMigration(state, found.keyspace, found.shard, command);
}

/** The number of transfers in progress. */
export function runningTransfers(state: DirectoryState): number {
  return [...state.workflows.values()].filter(isTransfer).length;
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

/** The shard with this name, and its keyspace. */
export function findShard(
  { keyspaces }: DirectoryState,
  name: string,
): { keyspace: KeyspaceEntry; shard: DirectoryShard } | undefined {
  for (const keyspace of keyspaces.values()) {
    const shard = keyspace.shards.find((it) => it.name === name);
    if (shard !== undefined) return { keyspace, shard };
  }
  return undefined;
}

function commonOf(
  state: DirectoryState,
  { node, now, lockPeriod, sharing }: WorkflowLease & Pick<SplitShard, "sharing">,
) {
  return {
    ...(sharing && { sharing }),
    id: state.nextWorkflow,
    transfer: state.nextTransfer,
    startedAt: now,
    owner: node,
    leaseUntil: now + lockPeriod,
    reason: null,
  };
}

/** The format and storage mode of a new receiver. */
function receiverStorage({ settings }: KeyspaceEntry, { isToConvert }: DirectoryShard) {
  return {
    ...(isToConvert === true && { isForKept: true as const }),
    ...(isInMemory(settings) && { inMemory: true as const }),
  };
}

/** Adds a workflow that migrates a shard into a new one. */
export function startMigration(
  state: DirectoryState,
  keyspace: KeyspaceEntry,
  shard: DirectoryShard,
  lease: WorkflowLease,
  newName: string = successorName(shard.name),
): DirectoryState {
  const { name, token, group, start, end } = shard;
  const common = commonOf(state, lease);
  const receiver = { name: newName, token: workflowToken(common.id), group: null };
  const workflow: MigrationWorkflow = {
    ...common,
    kind: "convert",
    step: "createGroup",
    keyspace: keyspace.name,
    start,
    end,
    sender: { name, token, group },
    receiver,
    ...receiverStorage(keyspace, shard),
  };
  return started(state, workflow);
}

/** Adds a workflow that splits a shard at the middle of its range. */
export function startSplit(
  state: DirectoryState,
  keyspace: KeyspaceEntry,
  shard: DirectoryShard,
  lease: WorkflowLease,
): DirectoryState {
  const common = commonOf(state, lease);
  const middle = Math.floor((shard.start + shard.end) / 2);
  const workflow: SplitWorkflow = {
    ...common,
    kind: "split",
    step: "createGroup",
    keyspace: keyspace.name,
    start: middle,
    end: shard.end,
    sender: { name: shard.name, token: shard.token, group: shard.group },
    receiver: {
      name: shardName(keyspace.name, middle),
      token: workflowToken(common.id),
      group: null,
    },
    ...receiverStorage(keyspace, shard),
  };
  return started(state, workflow);
}

/** Adds a workflow that merges a shard into its left neighbor. */
export function startMerge(
  state: DirectoryState,
  keyspace: KeyspaceEntry,
  receiver: DirectoryShard,
  sender: DirectoryShard,
  lease: WorkflowLease,
): DirectoryState {
  const workflow: MergeWorkflow = {
    ...commonOf(state, lease),
    kind: "merge",
    step: "begin",
    keyspace: keyspace.name,
    start: sender.start,
    end: sender.end,
    sender: { name: sender.name, token: sender.token, group: sender.group },
    receiver: { name: receiver.name, token: receiver.token, group: receiver.group },
  };
  return started(state, workflow);
}

function started(state: DirectoryState, workflow: TransferWorkflow): DirectoryState {
  const names = [workflow.sender.name, workflow.receiver.name];
  const locked = withShards(state, workflow.keyspace, (shards) =>
    shards.map((shard) => (names.includes(shard.name) ? { ...shard, lock: workflow.id } : shard)),
  );
  return {
    ...withWorkflow(locked, workflow),
    nextWorkflow: state.nextWorkflow + 1,
    nextTransfer: state.nextTransfer + 1,
  };
}
