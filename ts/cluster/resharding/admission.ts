/**
 * Decides which due transfers the directory's leader starts.
 *
 * A transfer on a leaderless shard stalls but keeps its concurrency slot. To keep one keyspace from
 * starving the others, no transfer starts if the module is unbound or a shard is down, and a
 * keyspace that depends on few nodes leaves the last slot free. Other keyspaces may use it: splits
 * come in powers of two, and eight would take twice as long in seven slots.
 *
 * The replicated `plan` command knows none of these rules and cannot change, because all releases
 * apply the same log. When it would start too much, transfers are requested individually.
 */

import { TRANSFERS_AT_ONCE } from "../../base/limits.ts";
import type { MergeShard, Plan, SplitShard, WorkflowLease } from "../directory/commands.ts";
import { enableNativeShards, nextPresplit, startWorkflows } from "../directory/plan.ts";
import type { DirectoryShard, DirectoryState, KeyspaceEntry } from "../directory/state.ts";
import { isTransfer, type TransferWorkflow } from "../directory/workflow.ts";

/** A dummy lock that excludes a shard from the candidates. */
const NO_WORKFLOW = -1;

/** The nodes that have a keyspace's module. "few" also covers keyspaces with few replicas. */
export type KeyspaceCoverage = "none" | "few" | "all";

/** The leader's local, unreplicated knowledge of the cluster. */
export interface ClusterConditions {
  coverage(keyspace: string): KeyspaceCoverage;
  isDown(group: number): boolean;
  /** If the running transfers are stalled, the last slot is reserved for other keyspaces. */
  readonly isStalled: boolean;
}

/** The commands to send, in order. Empty if all due transfers must wait. */
export function admitTransfers(
  state: DirectoryState,
  plan: Plan,
  { coverage, isDown, isStalled }: ClusterConditions,
): (Plan | SplitShard | MergeShard)[] {
  const { node, now, lockPeriod, ineligiblePeriod } = plan;
  const lease: WorkflowLease = { node, now, lockPeriod };
  const transfers = [...state.workflows.values()].filter(isTransfer);
  const free = TRANSFERS_AT_ONCE - transfers.length;
  const mayBeLast = (name: string) =>
    isStalled ? transfers.every(({ keyspace }) => keyspace !== name) : coverage(name) === "all";
  const mayStart = (name: string) => coverage(name) !== "none" && (free > 1 || mayBeLast(name));
  const marked = (shard: DirectoryShard) =>
    isDown(shard.group) ? { ...shard, lock: NO_WORKFLOW } : shard;
  const keyspaces = new Map<string, KeyspaceEntry>();
  for (const [name, keyspace] of state.keyspaces) {
    if (mayStart(name)) keyspaces.set(name, { ...keyspace, shards: keyspace.shards.map(marked) });
  }
  const startable = { ...state, keyspaces };

  const presplit = nextPresplit(startable, now, ineligiblePeriod);
  if (presplit !== null) return [{ type: "split", shard: presplit.name, ...lease }];
  if (plan.keepsShards === true && enableNativeShards(startable) !== startable) return [plan];
  const wanted = startedBy(plan, startable).filter(
    ({ keyspace }, at) => at < free - 1 || mayBeLast(keyspace),
  );
  const senders = (some: TransferWorkflow[]) => some.map(({ sender }) => sender.group).join();
  if (wanted.length > 0 && senders(wanted) === senders(startedBy(plan, state))) return [plan];
  const starts: (SplitShard | MergeShard)[] = [];
  for (const { kind, sender } of wanted) {
    // Only `plan` can start a migration.
    if (kind === "convert") return [plan];
    starts.push({ type: kind, shard: sender.name, ...lease });
  }
  return starts;
}

function startedBy(plan: Plan, before: DirectoryState): TransferWorkflow[] {
  const { started, state } = startWorkflows(before, plan);
  return started.map((id) => state.workflows.get(id) as TransferWorkflow);
}
