/**
 * The state machine of the group `RaftKV.Keyspaces`: policies, shards, statistics and workflows.
 */

import {
  isValidPolicy,
  SplitMergePolicy,
  type SplitMergePolicyFields,
  withoutKind,
} from "../../base/policy.ts";
import type { DataModule } from "../../replica/machine/data-module.ts";
import type {
  AddIndexes,
  Deregister,
  DirectoryAnswer,
  DirectoryCommand,
  DirectoryErrorCode,
  DirectoryQuery,
  DirectoryReply,
  DropIndex,
  EndIndexStage,
  Register,
  Renew,
  Report,
  ReportedShard,
  SetKeyspaceOptions,
  SetPolicy,
} from "./commands.ts";
import { changeIndexes, indexesOf } from "./indexes.ts";
import { replayPlan } from "./plan-replay.ts";
import { addKeyspace, advance, cancelKeyspace, claim, fail, withoutSender } from "./progress.ts";
import { startRequestedTransfer } from "./requested-transfers.ts";
import { startConversion } from "./start-transfers.ts";
import {
  type DirectoryShard,
  type DirectoryState,
  emptyDirectory,
  type KeyspaceEntry,
  withKeyspace,
} from "./state.ts";
import { isPublished, isTransfer, type Workflow, workflowToken } from "./workflow.ts";

type Outcome = [DirectoryReply, DirectoryState];

/**
 * Records workflows and their progress. The leader decides on them (`planner/`) and executes them
 * (`resharding/`).
 *
 * Invariants:
 * - A keyspace's shards partition the hash space.
 * - Workflow, transfer and keyspace ids are never reused.
 * - A shard has at most one workflow.
 * - Repeated and late commands change nothing.
 *
 * Every replica applies the commands, so all releases must compute the same state, without clocks
 * or randomness.
 */
export const directoryModule: DataModule<
  DirectoryState,
  DirectoryCommand,
  DirectoryReply,
  DirectoryQuery,
  DirectoryAnswer
> = { init: emptyDirectory, command: applyDirectoryCommand, query: answerDirectoryQuery };

function applyDirectoryCommand(state: DirectoryState, command: DirectoryCommand): Outcome {
  switch (command.type) {
    case "register":
      return register(state, command);
    case "deregister":
      return deregister(state, command);
    case "renew": {
      const next = renew(state, command);
      return [{ ok: true, renewed: next !== state }, next];
    }
    case "setPolicy":
      return setPolicy(state, command);
    case "setKeyspaceOptions":
      return setKeyspaceOptions(state, command);
    case "addIndexes":
    case "dropIndex":
    case "endIndexStage":
      return setIndexes(state, command);
    case "report":
      return report(state, command);
    case "plan": {
      const planned = replayPlan(state, command);
      return [{ ok: true, started: planned.started }, planned.state];
    }
    case "split":
    case "move":
    case "merge": {
      const started = startRequestedTransfer(state, command);
      if ("code" in started) return refuse(state, started.code, started.message);
      return [{ ok: true, workflow: started.workflow }, started.state];
    }
    case "convert":
      return [{ ok: true }, startConversion(state, command)];
    case "advance":
    case "fail": {
      const next = command.type === "advance" ? advance(state, command) : fail(state, command);
      return [{ ok: true, workflow: next.workflows.get(command.workflow) ?? null }, next];
    }
    case "claim": {
      const [mine, next] = claim(state, command);
      return [{ ok: true, workflow: next.workflows.get(command.workflow) ?? null, mine }, next];
    }
    default:
      return refuse(state, "INVALID_OPTION", "not a command of the directory");
  }
}

function answerDirectoryQuery(state: DirectoryState, query: DirectoryQuery): DirectoryAnswer {
  switch (query.type) {
    case "keyspaces":
      return [...state.keyspaces.keys()].sort();
    case "keyspace":
      return state.keyspaces.get(query.name) ?? null;
    default:
      return state;
  }
}

function refuse(state: DirectoryState, code: DirectoryErrorCode, message: string): Outcome {
  return [{ ok: false, code, message }, state];
}

function register(state: DirectoryState, command: Register): Outcome {
  const { name, settings, token } = command;
  const existing = state.keyspaces.get(name);
  if (existing) {
    return existing.token === token
      ? [{ ok: true, number: existing.number }, state]
      : refuse(state, "ALREADY_REGISTERED", `keyspace ${name} is registered already`);
  }
  if (!isValidPolicy(command.policy)) {
    return refuse(state, "INVALID_POLICY", "the policy is not valid");
  }
  const policy = storedPolicy(command.policy);
  const number = state.nextKeyspace;
  const entry: KeyspaceEntry = { name, number, policy, settings, token, shards: [] };
  return [{ ok: true, number }, addKeyspace(state, entry, command, workflowToken)];
}

function deregister(state: DirectoryState, command: Deregister): Outcome {
  const { name } = command;
  if (!state.keyspaces.has(name)) {
    return refuse(state, "NO_SUCH_KEYSPACE", `no keyspace ${name}`);
  }
  const { workflow, state: next } = cancelKeyspace(state, name, command);
  return [{ ok: true, workflow }, next];
}

function renew(state: DirectoryState, command: Renew): DirectoryState {
  const { name, token } = command;
  const entry = state.keyspaces.get(name);
  if (entry === undefined) return state;
  const workflows = [...state.workflows.values()];
  const outgoing = workflows.filter(isTransfer).find((one) => one.sender.token === token);
  // No data was lost if the shard had already handed off all its keys.
  if (outgoing !== undefined && outgoing.kind !== "split" && isPublished(outgoing)) {
    return withoutSender(state, outgoing);
  }
  const isFilled = (one: Workflow) =>
    one.kind === "register" || (isTransfer(one) && one.step === "handOver");
  const isReceiver = workflows.some(
    (one) => one.kind !== "deregister" && one.receiver.token === token && isFilled(one),
  );
  const isShard = entry.shards.some((shard) => shard.token === token && shard.inMemory === true);
  if (!isReceiver && !isShard) return state;
  const { state: without } = cancelKeyspace(state, name, command);
  return addKeyspace(without, { ...entry, shards: [] }, command, workflowToken);
}

function setPolicy(state: DirectoryState, { name, policy }: SetPolicy): Outcome {
  const entry = state.keyspaces.get(name);
  if (!entry) return refuse(state, "NO_SUCH_KEYSPACE", `no keyspace ${name}`);
  if (!isValidPolicy(policy)) return refuse(state, "INVALID_POLICY", "the policy is not valid");
  return [{ ok: true }, withKeyspace(state, { ...entry, policy: storedPolicy(policy) })];
}

/** Keeps the command's form, so that logs replay as in 0.4.0 and 0.5.0. */
function storedPolicy(policy: SplitMergePolicyFields): SplitMergePolicyFields {
  const fields = SplitMergePolicy.from(policy).fields();
  return policy.kind === undefined ? withoutKind(fields) : fields;
}

function setKeyspaceOptions(state: DirectoryState, command: SetKeyspaceOptions): Outcome {
  const { name, options } = command;
  const entry = state.keyspaces.get(name);
  if (!entry) return refuse(state, "NO_SUCH_KEYSPACE", `no keyspace ${name}`);
  const { version } = indexesOf(entry);
  if (version !== (command.ifIndexVersion ?? version))
    return refuse(state, "INDEX_CONFLICT", `the indexes of ${name} have changed`);
  const settings = { ...entry.settings, ...options };
  return [{ ok: true }, withKeyspace(state, { ...entry, settings })];
}

function setIndexes(
  state: DirectoryState,
  command: AddIndexes | DropIndex | EndIndexStage,
): Outcome {
  const entry = state.keyspaces.get(command.name);
  if (!entry) return refuse(state, "NO_SUCH_KEYSPACE", `no keyspace ${command.name}`);
  const indexes = changeIndexes(entry, command);
  if ("code" in indexes) return [indexes, state];
  const settings = { ...entry.settings, indexes };
  return [{ ok: true }, withKeyspace(state, { ...entry, settings })];
}

function report(state: DirectoryState, { now, shards }: Report): Outcome {
  const byKeyspace = new Map<string, Map<string, ReportedShard>>();
  for (const reported of shards) {
    byKeyspace.getOrInsertComputed(reported.keyspace, () => new Map()).set(reported.name, reported);
  }
  const taken: string[] = [];
  let keyspaces: Map<string, KeyspaceEntry> | undefined;
  for (const [name, reports] of byKeyspace) {
    const keyspace = state.keyspaces.get(name);
    if (keyspace === undefined) continue;
    const entries = keyspace.shards.map((entry) => {
      const reported = reports.get(entry.name);
      if (!reported || !matchesShard(reported, entry)) return entry;
      taken.push(entry.name);
      const { keys, size, load } = reported;
      return { ...entry, statistics: { keys, size, load, at: now } };
    });
    keyspaces ??= new Map(state.keyspaces);
    keyspaces.set(name, { ...keyspace, shards: entries });
  }
  return [{ ok: true, taken }, keyspaces === undefined ? state : { ...state, keyspaces }];
}

/** Statistics from before or during a transfer must not be attributed to the new range. */
function matchesShard({ group, start, end }: ReportedShard, shard: DirectoryShard): boolean {
  return group === shard.group && start === shard.start && end === shard.end;
}
