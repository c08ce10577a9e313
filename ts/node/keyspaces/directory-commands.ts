/** Directory commands with read-your-writes consistency on this node. */

import { ENDED, within } from "../../base/flow/deadline.ts";
import { afterEffect, type CallSettings, callError, DEFAULT_CALL } from "../../calls/call.ts";
import {
  type DirectoryCommand,
  type DirectoryReply,
  emptyReport,
} from "../../cluster/directory/commands.ts";
import { DIRECTORY_NAME } from "../../cluster/directory/state.ts";
import type { FleetGroup } from "../../cluster/placement/group.ts";
import type { Replica } from "../../replica/host/replica.ts";
import type { Core } from "../core/core.ts";

/**
 * Sends a command, and resolves once the local directory state reflects it. A node without a
 * replica, such as one declared lost, gets the reply from the leader and must catch up separately.
 */
export async function commandDirectory(
  core: Core,
  id: number,
  command: DirectoryCommand,
  call: CallSettings = DEFAULT_CALL,
): Promise<DirectoryReply> {
  const replica = core.groups.isOpen(id) ? core.host.replica(id) : undefined;
  const reply = (await core.command(id, command, call)) as DirectoryReply;
  const isAppliedLocally = replica !== undefined && replica === core.host.replica(id);
  if (isAppliedLocally) return reply;
  // Neither a leaving node nor a client will get a replica.
  const learning =
    core.cluster.isLeaving || core.sharedMember !== undefined
      ? core.feed?.source.syncDirectory(call)
      : syncDirectoryReplica(core, call);
  await learning?.catch(afterEffect);
  return reply;
}

/** Returns the local directory replica once it has applied everything committed before the call. */
export async function syncDirectoryReplica(
  core: Core,
  call: CallSettings = DEFAULT_CALL,
): Promise<Replica> {
  for (;;) {
    const opening = core.groups.open(core.group(DIRECTORY_NAME) as FleetGroup);
    const replica = await within(opening, undefined, call.signal);
    if (replica === ENDED) throw callError("ABORTED", "not applied", {});
    // A no-op command completes through the local replica, unless that is removed meanwhile.
    await core.command(replica.group, emptyReport(Date.now()), call);
    if (core.host.replica(replica.group) === replica) return replica;
  }
}
