/** Reads and replaces the holds of restores on consensus groups, through their leaders. */

import { groupOf } from "../../backup/group-names.ts";
import type { Registration } from "../../backup/ports.ts";
import { Deadline, pause } from "../../base/flow/deadline.ts";
import { BACKUP_OWNER_POLL_MS, BACKUP_OWNER_WAIT_MS } from "../../base/limits.ts";
import type { RestoreHold } from "../../base/restore-hold.ts";
import { callError } from "../../calls/call.ts";
import { groupHoldEntry } from "../../shard/leader/group-hold.ts";
import { type PlacedReply, shardCommand } from "../../shard/protocol/requests.ts";
import type { AdminPorts } from "../ports.ts";
import { findRegistered } from "./groups.ts";

/** The holds on those of the groups whose leaders answer, by their IDs. */
export function askLeaders(
  ports: AdminPorts,
  groups: readonly number[],
): Promise<Map<number, RestoreHold | null>> {
  const unreachable = ports.unreachable();
  const nodes = [...ports.fleet().nodes.keys()].filter((id) => !unreachable.has(id));
  return ports.reports.holdsOf(nodes, groups);
}

/** Waits for a leader. @throws `NO_LEADER`, `NOT_FOUND` */
export async function holdOfGroup(
  ports: AdminPorts,
  group: Registration,
): Promise<RestoreHold | null> {
  for (const deadline = new Deadline(BACKUP_OWNER_WAIT_MS); ; await pause(BACKUP_OWNER_POLL_MS)) {
    ports.checkFollows();
    const { number } = findRegistered(ports, group, "restore");
    const hold = (await askLeaders(ports, [number])).get(number);
    if (hold !== undefined) return hold;
    if (deadline.isOver())
      throw callError("NO_LEADER", "not applied", { group: groupOf(group.name) });
  }
}

/** Once it resolves, the group's earlier commands have ended, and later ones obey the new hold. */
export async function changeGroupHold(
  ports: AdminPorts,
  group: Registration,
  change: (hold: RestoreHold | null) => RestoreHold | null,
): Promise<void> {
  // Each repeat means that another change has succeeded.
  for (;;) {
    const ifHold = await holdOfGroup(ports, group);
    const hold = change(ifHold);
    if (hold === ifHold) return;
    const { number } = findRegistered(ports, group, "restore");
    const command = { ...shardCommand.place(groupHoldEntry(hold), true), exact: true, ifHold };
    if (((await ports.shardCommand(number, command)) as PlacedReply).end > 0) return;
  }
}
