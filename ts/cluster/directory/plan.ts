/**
 * Turns eligible candidates into workflows, up to the concurrency limit. Migrations come first,
 * because merges wait for them. Splits precede merges, because a hot shard hurts more than a small
 * one.
 */
import { isInMemory } from "../../base/durability.ts";
import { MIGRATION_RETRY_MS, TRANSFERS_AT_ONCE } from "../../base/limits.ts";
import {
  eligible,
  type MergeCandidate,
  type MigrationCandidate,
  mergeCandidates,
  migrationCandidates,
  pendingShards,
  type SplitCandidate,
  splitCandidates,
} from "./candidates.ts";
import type { ConvertShard, Plan, WorkflowLease } from "./commands.ts";
import {
  type DirectoryShard,
  type DirectoryState,
  HASH_SPACE,
  type KeyspaceEntry,
  needsMigration,
  shardName,
  successorName,
  withKeyspace,
  withShards,
  withWorkflow,
} from "./state.ts";
import {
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
  const candidate = migrationCandidates(state).find(({ shard }) => shard.name === command.shard);
  return candidate === undefined ? state : startMigration(state, candidate, command);
}

/** Starts the workflows that are due. Returns their ids and the new state. */
export function startWorkflows(
  state: DirectoryState,
  plan: Plan,
): { started: number[]; state: DirectoryState } {
  const started: number[] = [];
  let next = plan.keepsShards === true ? enableNativeShards(state) : state;
  for (;;) {
    if (runningTransfers(next) >= TRANSFERS_AT_ONCE) break;
    // Recompute the candidates, because each start changes locks and shard counts.
    const begun = startFirst(next, plan, plan.ineligiblePeriod);
    if (begun === null) break;
    started.push(next.nextWorkflow);
    next = begun;
  }
  return { started, state: next };
}

function startFirst(
  state: DirectoryState,
  lease: WorkflowLease,
  ineligiblePeriod: number,
): DirectoryState | null {
  const { now } = lease;
  const [convert] = eligible(migrationCandidates(state), now, MIGRATION_RETRY_MS);
  if (convert !== undefined) return startMigration(state, convert, lease);
  const [split] = eligible(splitCandidates(state, ineligiblePeriod), now, ineligiblePeriod);
  if (split !== undefined) return startSplit(state, split, lease);
  const [merge] = eligible(mergeCandidates(state, ineligiblePeriod), now, ineligiblePeriod);
  return merge === undefined ? null : startMerge(state, merge, lease);
}

/**
 * The earliest time, possibly past, at which a `plan` command would have an effect, or `null` if
 * the state must change first.
 */
export function nextStartAt(state: DirectoryState, ineligiblePeriod: number): number | null {
  if (runningTransfers(state) >= TRANSFERS_AT_ONCE) return null;
  const times = [
    ...migrationCandidates(state),
    ...splitCandidates(state, ineligiblePeriod),
    ...mergeCandidates(state, ineligiblePeriod),
  ].map((candidate) => candidate.eligibleAt);
  return times.length === 0 ? null : Math.min(...times);
}

/** The widest available shard of a keyspace that is below `minShards`, or `null`. */
export function nextPresplit(
  state: DirectoryState,
  now: number,
  ineligiblePeriod: number,
): DirectoryShard | null {
  if (runningTransfers(state) >= TRANSFERS_AT_ONCE) return null;
  const isInCooldown = ({ changedBy, changedAt }: DirectoryShard) =>
    changedBy === "attempt" && changedAt <= now && now < changedAt + ineligiblePeriod;
  const isBusy = ({ lock }: DirectoryShard) => lock !== null && state.workflows.has(lock);
  const width = ({ start, end }: DirectoryShard) => end - start;
  for (const keyspace of state.keyspaces.values()) {
    const { shards, policy } = keyspace;
    // The cheap check avoids scanning all workflows.
    if (shards.length === 0 || shards.length >= policy.minShards) continue;
    if (pendingShards(state, keyspace) >= policy.minShards) continue;
    const [widest] = shards
      .filter(
        (shard) => shard.lock === null && !needsMigration(keyspace, shard) && !isInCooldown(shard),
      )
      .sort((a, b) => width(b) - width(a));
    if (widest === undefined || width(widest) < 2) continue;
    // To keep ranges even, wait for wider busy shards if the halves would be below an equal share.
    const isWideEnough = width(widest) / 2 >= HASH_SPACE / policy.minShards;
    if (isWideEnough || !shards.some((it) => width(it) > width(widest) && isBusy(it)))
      return widest;
  }
  return null;
}

/** The number of transfers in progress. */
export function runningTransfers(state: DirectoryState): number {
  return [...state.workflows.values()].filter(isTransfer).length;
}

function commonOf(state: DirectoryState, { node, now, lockPeriod }: WorkflowLease) {
  return {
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
function startMigration(
  state: DirectoryState,
  { keyspace, shard }: MigrationCandidate,
  lease: WorkflowLease,
): DirectoryState {
  const { name, token, group, start, end } = shard;
  const common = commonOf(state, lease);
  const receiver = { name: successorName(name), token: workflowToken(common.id), group: null };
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
  { keyspace, shard }: Pick<SplitCandidate, "keyspace" | "shard">,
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
  { keyspace, receiver, sender }: Pick<MergeCandidate, "keyspace" | "receiver" | "sender">,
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
