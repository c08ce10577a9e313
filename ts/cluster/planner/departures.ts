/** When a shard has to leave its shared group, whatever the load. */

import { isInMemory } from "../../base/durability.ts";
import { isAutomatic } from "../../base/policy.ts";
import { type DirectoryState, type KeyspaceEntry, needsMigration } from "../directory/state.ts";
import { type FleetGroup, isPinned } from "../placement/group.ts";
import { hasOptions, liveVoters, neededShards } from "../placement/sharing.ts";
import { type FleetState, groupById, hasModule } from "../placement/state.ts";
import type { Action } from "./action.ts";

/** Members open their keyspaces at slightly different times, and most of these gaps close unaided. */
export const MODULE_GRACE_MS = 1_000;

/** Whether a keyspace's shards belong in shared groups. */
export function mayShare({ policy, settings }: KeyspaceEntry): boolean {
  return isAutomatic(policy) && settings.isKept === true && !isInMemory(settings);
}

/**
 * The shards that no leader of their shared group could serve along with the others, each with the
 * number of those that stay. The voter with the most modules keeps its shards.
 */
export function unservedShards(fleet: FleetState): Map<number, number> {
  const unserved = new Map<number, number>();
  for (const group of fleet.groups.raftGroups()) {
    if (group.shards === undefined || group.state !== "active") continue;
    const needed = neededShards(fleet, group);
    const [lacking = needed] = liveVoters(fleet, group)
      .map((node) => needed.filter(({ module }) => !hasModule(node, module)))
      .sort((a, b) => a.length - b.length);
    const staying = needed.length - lacking.length;
    // If no voter has any module, placement moves the whole group.
    if (staying > 0) for (const { id } of lacking) unserved.set(id, staying);
  }
  return unserved;
}

/** Moves the shards whose policy or options no longer fit their group, and those in `unserved`. */
export function departures(
  { keyspaces }: DirectoryState,
  fleet: FleetState,
  unserved: ReadonlySet<number>,
): Action[] {
  return [...keyspaces.values()].flatMap((keyspace) =>
    keyspace.shards.flatMap((entry): Action | [] => {
      const shard = groupById(fleet, entry.group);
      if (shard?.sharedGroup === undefined || needsMigration(keyspace, entry)) return [];
      const reason = unserved.has(shard.id)
        ? "no voter had its module and those of the group's other shards"
        : mismatch(keyspace, shard, groupById(fleet, shard.sharedGroup));
      if (reason === null) return [];
      const cooldown = entry.changedBy !== "attempt" && { cooldownMs: 0 };
      return { kind: "relocate", shard: { keyspace, entry }, sharing: {}, reason, ...cooldown };
    }),
  );
}

/** A group that has only this keyspace's shards takes on its options instead. */
function mismatch(
  keyspace: KeyspaceEntry,
  shard: FleetGroup,
  group: FleetGroup | undefined,
): string | null {
  // Nobody enters a pinned group, and leaving it would lose the operator's choice.
  if (group?.shards?.length === 1 && isPinned(group)) return null;
  if (!mayShare(keyspace)) return "its policy is no longer automatic";
  if (hasOptions(shard, keyspace.settings)) return null;
  const hasOthers = group?.shards?.some(({ module }) => module !== shard.module);
  return hasOthers ? "its options differed from those of the group's other shards" : null;
}
