/** Why nothing will answer for a group as a whole. */
import { callError } from "../client/call.ts";
import type { Reads } from "../client/reads.ts";
import { RaftKVError } from "../errors.ts";
import { type FleetGroup, needsNoCode } from "../fleet/group.ts";
import {
  type FleetState,
  groupById,
  isBoundAnywhere,
  isRemoved,
  votersOf,
} from "../fleet/state.ts";
import type { NativeEngine } from "../native/engine.ts";
import type { LocalGroups } from "./groups.ts";

/** What a node knows of groups. */
export interface Knowledge {
  readonly fleet: FleetState;
  readonly engine: Pick<NativeEngine, "damaged">;
  readonly groups: Pick<LocalGroups, "isBound">;
  readonly reads: Pick<Reads, "isElsewhere">;
}

/** Why calls on a group are in vain, if they are. */
export function absenceOfGroup(node: Knowledge, id: number): RaftKVError | undefined {
  if (isRemoved(node.fleet, id)) return callError("NO_SUCH_SHARD", "not applied", {});
  const group = groupById(node.fleet, id);
  if (group === undefined || mayBeServed(node, group)) return undefined;
  return new RaftKVError(
    "MODULE_NOT_BOUND",
    `this node's program has not bound the code of group ${group.name}; ` +
      "call bindGroupModule or openKeyspace first",
    { group: group.name },
  );
}

/** Is this node's replica of a group the only one, and unreadable? */
export function isRuined({ fleet, engine }: Knowledge, group: number): boolean {
  return engine.damaged(group) === "state" && votersOf(fleet, group).length === 1;
}

/** May this node or another one run a group's code? A group that needs none to move gets to a node that has it. */
export function mayBeServed({ fleet, groups, reads }: Knowledge, group: FleetGroup): boolean {
  if (groups.isBound(group.module) || reads.isElsewhere(group.id)) return true;
  return needsNoCode(group) && isBoundAnywhere(fleet, group.module);
}
