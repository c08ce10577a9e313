/**
 * Workflow transitions: completed steps, failures and changes of owner. Completions and failures
 * name their step, so late and repeated commands are ignored.
 */
import { isInMemory } from "../../base/durability.ts";
import type { Advance, Claim, Fail } from "./commands.ts";
import {
  type DirectoryShard,
  type DirectoryState,
  HASH_SPACE,
  shardName,
  withKeyspace,
  withoutWorkflow,
  withShards,
  withWorkflow,
} from "./state.ts";
import {
  canAbort,
  type MergeWorkflow,
  type MigrationWorkflow,
  nextStep,
  type RegisterWorkflow,
  type TransferWorkflow,
  type Workflow,
} from "./workflow.ts";

/** Applies a completed step's effects and moves to the next step. */
export function advance(state: DirectoryState, command: Advance): DirectoryState {
  const workflow = state.workflows.get(command.workflow);
  if (!workflow || workflow.step !== command.step) return state;
  const { group } = command;
  if (workflow.step === "createGroup" && group === undefined) return state;
  const changed = applyStep(state, workflow, command.now, group ?? 0);
  const next = nextStep(
    workflow.kind !== "register" && workflow.step === "createGroup"
      ? { ...workflow, receiver: { ...workflow.receiver, group: group ?? null } }
      : workflow,
  );
  if (next === null) return completeWorkflow(changed, workflow, command.now);
  return withWorkflow(changed, withRenewedLease(next, command));
}

/** Updates the shard list for a completed step. */
function applyStep(
  state: DirectoryState,
  workflow: Workflow,
  now: number,
  group: number,
): DirectoryState {
  if (workflow.kind === "register" && workflow.step === "createGroup") {
    const { token } = workflow.receiver;
    const name = shardName(workflow.keyspace, 0);
    const first = {
      name,
      token,
      group,
      start: 0,
      end: HASH_SPACE,
      changedAt: 0,
      ...storageModeOf(workflow),
    };
    return withShards(state, workflow.keyspace, () => [
      { ...first, changedBy: null, lock: null, statistics: null },
    ]);
  }
  if (workflow.kind === "split" && workflow.step === "handOver") {
    const { id, sender, receiver, start, end } = workflow;
    const changed = { lock: id, changedAt: now, changedBy: "split", statistics: null } as const;
    const group = receiver.group ?? 0;
    const added = { ...receiver, group, start, end, ...changed, ...storageModeOf(workflow) };
    return withShards(state, workflow.keyspace, (shards) =>
      shards.flatMap((shard): DirectoryShard[] =>
        shard.name === sender.name ? [{ ...shard, end: start, ...changed }, added] : [shard],
      ),
    );
  }
  if (workflow.kind === "convert" && workflow.step === "handOver") {
    const { sender, receiver } = workflow;
    const { name, token, group } = receiver;
    return withShards(state, workflow.keyspace, (shards) =>
      shards.map((shard) => {
        if (shard.name !== sender.name) return shard;
        const { isToConvert: _, inMemory: _former, ...same } = shard;
        return { ...same, name, token, group: group ?? 0, ...storageModeOf(workflow) };
      }),
    );
  }
  if (workflow.kind === "merge" && workflow.step === "handOver") {
    const { sender, receiver, end } = workflow;
    const changed = { end, changedAt: now, changedBy: "merge", statistics: null } as const;
    return withShards(state, workflow.keyspace, (shards) =>
      shards
        .filter((shard) => shard.name !== sender.name)
        .map((shard) => (shard.name === receiver.name ? { ...shard, ...changed } : shard)),
    );
  }
  return state;
}

/** The storage mode of the shard that a workflow creates. */
function storageModeOf({
  inMemory,
}: RegisterWorkflow | TransferWorkflow): Pick<DirectoryShard, "inMemory"> {
  return inMemory === true ? { inMemory } : {};
}

/** Removes a finished workflow and unlocks its shards. */
function completeWorkflow(state: DirectoryState, workflow: Workflow, now: number): DirectoryState {
  const changedBy = workflow.step === "abort" ? { changedBy: "attempt" as const } : {};
  const free = (shard: DirectoryShard): DirectoryShard =>
    shard.lock === workflow.id ? { ...shard, lock: null, changedAt: now, ...changedBy } : shard;
  const unlocked = withShards(state, workflow.keyspace, (shards) => shards.map(free));
  return withoutWorkflow(unlocked, workflow.id);
}

/** Aborts a workflow if no key has changed owner yet. */
export function fail(state: DirectoryState, command: Fail): DirectoryState {
  const workflow = state.workflows.get(command.workflow);
  if (!workflow || workflow.step !== command.step) return state;
  if (workflow.kind === "register" && workflow.step === "createGroup") {
    return cancelKeyspace(state, workflow.keyspace, command).state;
  }
  if (!canAbort(workflow, command.senderAborted ?? false)) return state;
  const aborting: TransferWorkflow = { ...workflow, step: "abort", reason: command.reason };
  return withWorkflow(state, withRenewedLease(aborting, command));
}

/** Skips to `removeGroup` for a sender that was lost after handing off all its keys. */
export function withoutSender(
  state: DirectoryState,
  workflow: MergeWorkflow | MigrationWorkflow,
): DirectoryState {
  return withWorkflow(state, { ...workflow, step: "removeGroup" });
}

/**
 * Acquires a workflow whose lease has expired. The directory's leader may preempt a lease unless a
 * later term holds it, since a former leader's claim may arrive late. Any node may claim during the
 * handoff, when keys are unavailable: steps are idempotent, and the lease only avoids duplicate
 * work.
 */
export function claim(state: DirectoryState, command: Claim): [boolean, DirectoryState] {
  const workflow = state.workflows.get(command.workflow);
  if (!workflow) return [false, state];
  const { term = 0 } = workflow;
  const free =
    workflow.owner === command.node ||
    workflow.leaseUntil <= command.now ||
    (command.leads === true && (command.term ?? term) >= term) ||
    workflow.step === "handOver";
  if (!free) return [false, state];
  const taken = { ...workflow, term: Math.max(term, command.term ?? 0) };
  return [true, withWorkflow(state, withRenewedLease(taken, command))];
}

function withRenewedLease<W extends Workflow>(
  workflow: W,
  { node, now, lockPeriod }: { node: number; now: number; lockPeriod: number },
): W {
  return { ...workflow, owner: node, leaseUntil: now + lockPeriod };
}

/**
 * Removes a keyspace and its workflows, and adds one that deletes its current and planned groups.
 */
export function cancelKeyspace(
  state: DirectoryState,
  name: string,
  { node, now }: { node: number; now: number },
): { workflow: number; state: DirectoryState } {
  const groups = new Map<string, { name: string; token: string }>();
  const note = ({ name, token }: { name: string; token: string }) =>
    groups.set(token, { name, token });
  for (const shard of state.keyspaces.get(name)?.shards ?? []) note(shard);
  const workflows = new Map(state.workflows);
  for (const workflow of state.workflows.values()) {
    if (workflow.keyspace !== name || workflow.kind === "deregister") continue;
    if (workflow.kind !== "register") note(workflow.sender);
    note(workflow.receiver);
    workflows.delete(workflow.id);
  }
  const id = state.nextWorkflow;
  workflows.set(id, {
    id,
    kind: "deregister",
    step: "removeGroups",
    keyspace: name,
    groups: [...groups.values()],
    startedAt: now,
    owner: node,
    // No lease, so that the directory's leader can claim it.
    leaseUntil: 0,
    reason: null,
  });
  const keyspaces = new Map(state.keyspaces);
  keyspaces.delete(name);
  return { workflow: id, state: { ...state, keyspaces, workflows, nextWorkflow: id + 1 } };
}

/** Adds a keyspace without shards, and the workflow that makes its first one. */
export function addKeyspace(
  state: DirectoryState,
  entry: Parameters<typeof withKeyspace>[1],
  { node, now }: { node: number; now: number },
  token: (workflow: number) => string,
): DirectoryState {
  const id = state.nextWorkflow;
  const added = withWorkflow(withKeyspace(state, entry), {
    id,
    kind: "register",
    step: "createGroup",
    keyspace: entry.name,
    receiver: { name: shardName(entry.name, 0), token: token(id) },
    ...(isInMemory(entry.settings) && { inMemory: true }),
    startedAt: now,
    owner: node,
    // No lease, so that the directory's leader can claim it.
    leaseUntil: 0,
    reason: null,
  });
  return { ...added, nextKeyspace: state.nextKeyspace + 1, nextWorkflow: id + 1 };
}
