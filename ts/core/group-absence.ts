/** Why nothing will answer for a group as a whole. */
import { callError } from "../client/call.ts";
import { RaftKVError } from "../errors.ts";
import type { FleetGroup } from "../fleet/group.ts";
import { type FleetState, groupById, isRemoved } from "../fleet/state.ts";

/** Why calls on a group are in vain, if they are. `isServed`: may this node or another one run its code? */
export function absenceOfGroup(
  fleet: FleetState,
  id: number,
  isServed: (group: FleetGroup) => boolean,
): RaftKVError | undefined {
  if (isRemoved(fleet, id)) return callError("NO_SUCH_SHARD", "not applied", {});
  const group = groupById(fleet, id);
  if (group === undefined || isServed(group)) return undefined;
  return new RaftKVError(
    "MODULE_NOT_BOUND",
    `this node's program has not bound the code of group ${group.name}; ` +
      "call bindGroupModule or openKeyspace first",
    { group: group.name },
  );
}
