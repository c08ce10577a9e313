/**
 * Which transfers the directory's leader asks for. One whose shard nobody leads stands still, and keeps its place
 * among those that run side by side. So that a keyspace cannot stop the splits of all others in this way, none
 * begins where no program has the code or a shard is down, and one that hangs on few nodes leaves the last place
 * free. Others take it: shards are due in powers of two, and eight would take twice as long in seven places.
 *
 * The directory's own `plan` knows of neither, and has to stay as it is: nodes of all versions read one log. Where
 * it would start more, transfers are asked for one by one.
 */
import type { MergeShard, Ownership, Plan, SplitShard } from "../directory/commands.ts";
import { keepShards, nextDivided, startWorkflows } from "../directory/plan.ts";
import type { DirectoryState, KeyspaceEntry, ShardEntry } from "../directory/state.ts";
import { isTransfer, type TransferWorkflow } from "../directory/workflow.ts";
import { TRANSFERS_AT_ONCE } from "../limits.ts";

/** A lock by which a shard is no candidate. */
const NO_WORKFLOW = -1;

/** Who serves a keyspace: no program has its code; only some have, or it has few replicas; or neither. */
export type Footing = "none" | "few" | "all";

/** What the leader knows beside the directory. */
export interface Circumstances {
  footing(keyspace: string): Footing;
  isDown(group: number): boolean;
  /** Have the transfers that run been doing so for long? Then the last place is for keyspaces without one. */
  readonly isStill: boolean;
}

/** What to send in place of a plan, in this order; nothing where all that is due has to wait. */
export function nextStarts(
  state: DirectoryState,
  plan: Plan,
  { footing, isDown, isStill }: Circumstances,
): (Plan | SplitShard | MergeShard)[] {
  const { node, now, lockPeriod, ineligiblePeriod } = plan;
  const ownership: Ownership = { node, now, lockPeriod };
  const transfers = [...state.workflows.values()].filter(isTransfer);
  const free = TRANSFERS_AT_ONCE - transfers.length;
  const mayBeLast = (name: string) =>
    isStill ? transfers.every(({ keyspace }) => keyspace !== name) : footing(name) === "all";
  const mayStart = (name: string) => footing(name) !== "none" && (free > 1 || mayBeLast(name));
  const marked = (shard: ShardEntry) =>
    isDown(shard.group) ? { ...shard, lock: NO_WORKFLOW } : shard;
  const keyspaces = new Map<string, KeyspaceEntry>();
  for (const [name, keyspace] of state.keyspaces) {
    if (mayStart(name)) keyspaces.set(name, { ...keyspace, shards: keyspace.shards.map(marked) });
  }
  const able = { ...state, keyspaces };

  const divided = nextDivided(able, now, ineligiblePeriod);
  if (divided !== null) return [{ type: "split", shard: divided.name, ...ownership }];
  if (plan.keepsShards === true && keepShards(able) !== able) return [plan];
  const wanted = startedBy(plan, able).filter(
    ({ keyspace }, at) => at < free - 1 || mayBeLast(keyspace),
  );
  const senders = (some: TransferWorkflow[]) => some.map(({ sender }) => sender.group).join();
  if (wanted.length > 0 && senders(wanted) === senders(startedBy(plan, state))) return [plan];
  const starts: (SplitShard | MergeShard)[] = [];
  for (const { kind, sender } of wanted) {
    // Nothing else starts a conversion.
    if (kind === "convert") return [plan];
    starts.push({ type: kind, shard: sender.name, ...ownership });
  }
  return starts;
}

function startedBy(plan: Plan, before: DirectoryState): TransferWorkflow[] {
  const { started, state } = startWorkflows(before, plan);
  return started.map((id) => state.workflows.get(id) as TransferWorkflow);
}
