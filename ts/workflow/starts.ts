/**
 * Which transfers the directory's leader asks for. One whose shard nobody leads stands still, and keeps its place
 * among those that run side by side. So that a keyspace cannot stop the splits of all others in this way, none
 * begins where no program has the code, and the last place is kept for when the others do not come free.
 *
 * The directory's own `plan` knows of neither, and has to stay as it is: nodes of all versions read one log. Where
 * it would start more, transfers are asked for one by one.
 */
import type { MergeShard, Ownership, Plan, SplitShard } from "../directory/commands.ts";
import { keepShards, nextDivided, runningTransfers, startWorkflows } from "../directory/plan.ts";
import type { DirectoryState } from "../directory/state.ts";
import { isTransfer, type TransferWorkflow } from "../directory/workflow.ts";
import { TRANSFERS_AT_ONCE } from "../limits.ts";

/** What the leader knows beside the directory. */
export interface Circumstances {
  /** Has a node that is reached the code of a keyspace? */
  hasCode(keyspace: string): boolean;
  /** Have the transfers that run been doing so for long? */
  readonly isStill: boolean;
}

/** What to send in place of a plan, in this order; nothing where all that is due has to wait. */
export function nextStarts(
  state: DirectoryState,
  plan: Plan,
  { hasCode, isStill }: Circumstances,
): (Plan | SplitShard | MergeShard)[] {
  const { node, now, lockPeriod, ineligiblePeriod } = plan;
  const ownership: Ownership = { node, now, lockPeriod };
  const free = TRANSFERS_AT_ONCE - runningTransfers(state);
  const room = free === 1 && isStill ? 1 : free - 1;
  if (room <= 0) return [];
  const transfers = [...state.workflows.values()].filter(isTransfer);
  const mayStart = (name: string) =>
    hasCode(name) && (free > 1 || transfers.every(({ keyspace }) => keyspace !== name));
  const keyspaces = new Map([...state.keyspaces].filter(([name]) => mayStart(name)));
  const able = { ...state, keyspaces };

  const divided = nextDivided(able, now, ineligiblePeriod);
  if (divided !== null) return [{ type: "split", shard: divided.name, ...ownership }];
  if (plan.keepsShards === true && keepShards(able) !== able) return [plan];
  const wanted = startedBy(plan, able).slice(0, room);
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
