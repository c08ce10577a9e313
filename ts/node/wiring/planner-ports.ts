/** Connects the planner to a node. */

import { Deadline } from "../../base/flow/deadline.ts";
import { repeatUntil } from "../../base/flow/retry.ts";
import { FAULT_TOLERANT_VOTERS } from "../../base/limits.ts";
import { OWN_CALL } from "../../calls/call.ts";
import type { DirectoryState } from "../../cluster/directory/state.ts";
import { SHARING_LEVEL } from "../../cluster/placement/feature-level.ts";
import { raftGroupOf } from "../../cluster/placement/group.ts";
import {
  canLead,
  eligibleNodes,
  groupById,
  isReachable,
  votersOf,
} from "../../cluster/placement/state.ts";
import { majority } from "../../cluster/placement/targets.ts";
import { firstLeader } from "../../cluster/planner/first-leader.ts";
import { LOAD_CALL, type MemberLoad } from "../../cluster/planner/load-reporter.ts";
import type { PlannerPorts } from "../../cluster/planner/planner.ts";
import type { WorkflowPorts } from "../../cluster/resharding/ports.ts";
import { schedule } from "../../cluster/timer.ts";
import type { Core } from "../core/core.ts";
import { keyspaceModule } from "../keyspaces/local-keyspaces.ts";

/** A member that takes longer to report is stalled, and its leaders move for that reason. */
const LOAD_CALL_MS = 2_000;
/** How long a new shard waits for its intended leader before it starts under another. */
const FIRST_LEADER_MS_MAX = 1_000;
const FIRST_LEADER_POLL_MS = 5;

/** The planner's dependencies on this node. */
export function plannerPorts(core: Core, workflows: WorkflowPorts): PlannerPorts {
  return {
    node: core.nodeId,
    now: () => workflows.now(),
    schedule,
    directory: () => workflows.directory(),
    command: (command) => workflows.command(command),
    cooldownMs: core.settings.shardIneligiblePeriodAfterSplitOrMerge,
    coverage(keyspace) {
      const able = eligibleNodes(core.fleet, keyspaceModule(keyspace)).length;
      if (able === 0) return "none";
      const replicas = workflows.directory().keyspaces.get(keyspace)?.settings.replicas ?? 0;
      const isLasting = replicas >= Math.min(able, FAULT_TOLERANT_VOTERS);
      return isLasting && able === core.fleet.nodes.size ? "all" : "few";
    },
    isDown(group) {
      const { fleet, engine } = core;
      const reached = votersOf(fleet, group).filter((node) => isReachable(fleet, node));
      const needed = majority(groupById(fleet, group)?.members.length ?? 0);
      return reached.length < needed || engine.damaged(group) === "state";
    },
    fleet: () => core.fleet,
    isSharing: () => core.features.isEnabled(SHARING_LEVEL),
    poll: async (node, keyspaces) =>
      node === core.nodeId
        ? core.controller.load.report(keyspaces)
        : ((await core.calls.call(
            node,
            { type: LOAD_CALL, keyspaces },
            LOAD_CALL_MS,
          )) as MemberLoad),
    preferLeader: (command) => core.fleetCommand(command),
    decided: (keyspace, { text }) => core.log("info", `the automatic policy ${text}`, { keyspace }),
  };
}

/** Moves the leader of a new automatic shard's new group to the others', while no call can be delayed by it. */
export async function joinLeaders(
  core: Core,
  id: number,
  directory: DirectoryState,
): Promise<void> {
  const group = groupById(core.fleet, id);
  const [creator, second] = group?.members ?? [];
  if (group === undefined || creator === undefined || second === undefined) return;
  const { name, shards = [] } = groupById(core.fleet, raftGroupOf(group)) ?? group;
  if (group.sharedGroup !== undefined && (shards[0]?.id !== id || group.preferred !== undefined))
    return;
  // Even the creator must be recorded, or balancing would pick a leader by hash.
  const node = firstLeader(group, directory, core.fleet) ?? creator;
  const movesNow = node !== creator && canLead(core.fleet, group, node);
  const deadline = new Deadline(FIRST_LEADER_MS_MAX);
  const until = (isDone: () => boolean | Promise<boolean>) =>
    repeatUntil(deadline, FIRST_LEADER_POLL_MS, () => !core.isOpen || isDone());
  // A preference for a group that is not yet created takes effect only in the next balancing round.
  if (movesNow) await until(() => groupById(core.fleet, id)?.created !== false);
  await core.fleetCommand({ type: "preferLeader", name, node, spreads: true });
  if (movesNow) await until(async () => (await core.reads.leader(id, OWN_CALL)) === node);
}
