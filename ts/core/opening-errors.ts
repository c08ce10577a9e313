/** Why a replica of this node does not open. */
import { RaftKVError } from "../errors.ts";
import type { FleetGroup } from "../fleet/group.ts";

/** Has a replica just heard that it was left out, as while its node was away? Its group goes on. */
export function isLeftOut(error: unknown): boolean {
  return error instanceof RaftKVError && error.code === "NOT_FOUND";
}

/** It has heard so while it was being opened. */
export function leftOut(group: string): RaftKVError {
  return new RaftKVError("NOT_FOUND", "the replica was removed meanwhile", { group });
}

/** A group that was waited for is gone. */
export function removedEarly(name: string): RaftKVError {
  return new RaftKVError("NOT_FOUND", `group ${name} was removed before it served`);
}

/** No replica came in time. */
export function noLeader({ name }: FleetGroup): RaftKVError {
  return new RaftKVError(
    "NO_LEADER",
    `no leader of ${name} has made this node a member; is a majority of its nodes up?`,
    { group: name, outcome: "not applied" },
  );
}
