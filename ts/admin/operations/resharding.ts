/** Manual splits and merges: starts the workflow, waits for it and checks its outcome. */

import { RaftKVError } from "../../base/errors.ts";
import { emptyReport } from "../../cluster/directory/commands.ts";
import { keyspaceOfShardName } from "../../cluster/directory/state.ts";
import {
  isMove,
  isTransfer,
  type TransferWorkflow,
  type Workflow,
} from "../../cluster/directory/workflow.ts";
import { newShardShortage } from "../../cluster/placement/voter-needs.ts";
import { shardRead } from "../../shard/protocol/requests.ts";
import { findLatest, findSameKeyspace, findShard } from "../lookup.ts";
import type { AdminPorts } from "../ports.ts";
import type { MovedShard } from "../types.ts";
import { pollUntil } from "./poll.ts";

/** A merge may meet the moves of both its shards, one after the other. */
const MOVES_AWAITED_MAX = 2;

/** Splits a shard in the middle of its hash range. */
export async function splitShard(ports: AdminPorts, name: string): Promise<MovedShard> {
  const { group } = await findLatest(findShard, ports, name);
  const status = await ports.shardRead(group, shardRead.status());
  if (status.type === "status" && status.keys === 1) {
    const message = `shard ${name} has one key, and a key cannot be divided`;
    throw new RaftKVError("SPLIT_IMPOSSIBLE", message, { shard: name, outcome: "not applied" });
  }
  return runTransfer(ports, "split", name);
}

/** Merges a shard into its left neighbour. */
export async function mergeShard(ports: AdminPorts, name: string): Promise<MovedShard> {
  const { start } = await findLatest(findShard, ports, name);
  const { shards = [] } = ports.directory().keyspaces.get(keyspaceOfShardName(name) ?? "") ?? {};
  const both = shards.filter((shard) => shard.start === start || shard.end === start);
  // Check both shards first: an unavailable one would keep the other locked.
  await Promise.all(both.map(({ group }) => ports.shardRead(group, shardRead.status())));
  return runTransfer(ports, "merge", name);
}

/** Waits for moves between groups, which a caller cannot foresee: a change of policy starts one. */
async function startAfterMoves(
  ports: AdminPorts,
  type: "split" | "merge",
  shard: string,
): Promise<Workflow> {
  const keyspace = keyspaceOfShardName(shard);
  const running = () =>
    [...ports.directory().workflows.values()].filter((it) => it.keyspace === keyspace);
  for (let waits = 0; ; waits++) {
    try {
      const { workflow } = await ports.directoryCommand({ type, shard, ...ports.ownership() });
      return workflow as Workflow;
    } catch (error) {
      const isBusy = error instanceof RaftKVError && error.code === "SHARD_BUSY";
      if (!isBusy || waits === MOVES_AWAITED_MAX) throw error;
      // The local replica may not have the workflow yet.
      await ports.directoryCommand(emptyReport(Date.now()));
      const moves = running();
      if (!moves.every((it) => isTransfer(it) && isMove(it))) throw error;
      const haveEnded = () => moves.every(({ id }) => !ports.directory().workflows.has(id));
      await pollUntil(ports, `the move of ${shard}`, haveEnded).catch(() => Promise.reject(error));
    }
  }
}

async function runTransfer(
  ports: AdminPorts,
  type: "split" | "merge",
  shard: string,
): Promise<MovedShard> {
  const before = ports.directory().keyspaces.get(keyspaceOfShardName(shard) ?? "")?.number;
  const workflow = await startAfterMoves(ports, type, shard);
  const { id, keyspace, sender, receiver } = workflow as TransferWorkflow;
  let last: Workflow = workflow;
  await pollUntil(ports, `the ${type} of ${shard}`, () => {
    const { workflows, nextWorkflow } = ports.directory();
    last = workflows.get(id) ?? last;
    // The reply may arrive before the local directory replica has applied the command.
    return nextWorkflow > id && !workflows.has(id);
  });
  const { settings } = findSameKeyspace(ports, { name: keyspace, number: before }, type);
  if (!isDone(ports, workflow as TransferWorkflow)) {
    // An abort with nothing to undo may finish between two polls.
    const shortage = type === "split" ? newShardShortage(ports.fleet(), settings) : undefined;
    const reason = last.reason ?? shortage;
    const why = reason === undefined ? "" : `: ${reason}`;
    if (type === "split" && last.reason === null && ports.directory().nextWorkflow > id + 1) {
      const message = `the split of ${shard} was aborted, or its halves were merged again since${why}`;
      throw new RaftKVError("SHARD_BUSY", message, { shard, outcome: "unknown" });
    }
    const message = `the ${type} of ${shard} was aborted, and nothing was moved${why}`;
    throw new RaftKVError("SHARD_BUSY", message, { shard, outcome: "not applied" });
  }
  return { from: sender.name, to: receiver.name };
}

/** Whether the directory reflects the transfer's intended result. */
function isDone(ports: AdminPorts, { kind, keyspace, sender, receiver }: TransferWorkflow) {
  const shards = ports.directory().keyspaces.get(keyspace)?.shards ?? [];
  const has = ({ token }: { token: string }) => shards.some((shard) => shard.token === token);
  return kind === "split" ? has(receiver) : !has(sender);
}
