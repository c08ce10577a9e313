/** When a shard has to leave its shared group, whatever the load. */

import { isInMemory } from "../../base/durability.ts";
import { isAutomatic } from "../../base/policy.ts";
import { type DirectoryState, type KeyspaceEntry, needsMigration } from "../directory/state.ts";
import type { FleetGroup } from "../placement/group.ts";
import { hasOptions, liveVoters, servedModules } from "../placement/sharing.ts";
import { type FleetNode, type FleetState, groupById, hasModule } from "../placement/state.ts";
import type { Action } from "./action.ts";

/** Members open their keyspaces at slightly different times, and most of these gaps close unaided. */
export const MODULE_GRACE_MS = 1_000;

/** Whether a keyspace's shards belong in shared groups. */
export function mayShare({ policy, settings }: KeyspaceEntry): boolean {
  return isAutomatic(policy) && settings.isKept === true && !isInMemory(settings);
}

/**
 * The ids of the shards that no leader of their shared group could serve along with the others. The voter
 * with the most modules keeps its shards. A module that nobody has is no obstacle.
 */
export function unservedShards(fleet: FleetState): number[] {
  return fleet.groups.all().flatMap((group) => {
    if (group.shards === undefined || group.state !== "active") return [];
    const modules = servedModules(fleet, group);
    const count = (node: FleetNode) => modules.filter((module) => hasModule(node, module)).length;
    const [best] = liveVoters(fleet, group).sort((a, b) => count(b) - count(a));
    // If no voter has any, placement moves the whole group.
    if (best === undefined || count(best) === 0) return [];
    const lacking = new Set(modules.filter((module) => !hasModule(best, module)));
    return group.shards.filter(({ module }) => lacking.has(module)).map(({ id }) => id);
  });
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
  if (!mayShare(keyspace)) return "its policy is no longer automatic";
  if (hasOptions(shard, keyspace.settings)) return null;
  const hasOthers = group?.shards?.some(({ module }) => module !== shard.module);
  return hasOthers ? "its options differed from those of the group's other shards" : null;
}
