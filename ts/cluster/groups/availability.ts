/** Detects groups that cannot serve requests, so that calls fail fast. */

import { RaftKVError } from "../../base/errors.ts";
import { CONVERTING_GROUP, callError } from "../../calls/call.ts";
import type { Reads } from "../../calls/read/reads.ts";
import type { NativeEngine } from "../../replica/addon/engine.ts";
import { type DirectoryShard, isLegacyShard, type KeyspaceEntry } from "../directory/state.ts";
import { type FleetGroup, isNativeGroup } from "../placement/group.ts";
import {
  type FleetState,
  groupById,
  isBoundAnywhere,
  isRemoved,
  votersOf,
} from "../placement/state.ts";
import type { LocalGroups } from "./local-groups.ts";

/** The node state that these checks read. */
export interface AvailabilityContext {
  readonly nodeId: number;
  readonly fleet: FleetState;
  readonly engine: Pick<NativeEngine, "damaged">;
  readonly groups: Pick<LocalGroups, "isBound" | "failures">;
  readonly reads: Pick<Reads, "isElsewhere">;
}

/** A keyspace's shards as calls see them: a legacy shard's group is `CONVERTING_GROUP`. */
export function routedShards(keyspace: KeyspaceEntry): DirectoryShard[] {
  return keyspace.shards.map((shard) =>
    isLegacyShard(keyspace, shard) ? { ...shard, group: CONVERTING_GROUP } : shard,
  );
}

/** The error for a group that was removed or whose module is not bound, otherwise `undefined`. */
export function groupUnavailableError(
  node: AvailabilityContext,
  id: number,
): RaftKVError | undefined {
  if (isRemoved(node.fleet, id)) return callError("NO_SUCH_SHARD", "not applied", {});
  const group = groupById(node.fleet, id);
  if (group === undefined || mayBeServed(node, group)) return undefined;
  return new RaftKVError(
    "MODULE_NOT_BOUND",
    `this node has not bound the code of group ${group.name}; ` +
      "call bindGroupModule or openKeyspace first",
    { group: group.name },
  );
}

/** Whether the local replica is unreadable and no other voter can repair it. */
export function isBeyondRepair(
  { nodeId, fleet, engine, groups }: AvailabilityContext,
  group: number,
): boolean {
  const failure = groups.failures.get(group);
  // A legacy replica fails to open only after asking the other members for a snapshot.
  if (failure instanceof RaftKVError && failure.code === "DATA_CORRUPTED") {
    return votersOf(fleet, group).includes(nodeId);
  }
  return engine.damaged(group) === "state" && votersOf(fleet, group).length === 1;
}

/** Whether some node can run a group's module. A native group moves to a node that has it. */
export function mayBeServed(
  { fleet, groups, reads }: AvailabilityContext,
  group: FleetGroup,
): boolean {
  if (groups.isBound(group.module) || reads.isElsewhere(group.id)) return true;
  return isNativeGroup(group) && isBoundAnywhere(fleet, group.module);
}
