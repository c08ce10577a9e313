/** The warnings of `status` for clusters that mix nodes with and without disks. */
import { isInMemory } from "../../base/durability.ts";
import { describeModuleOwner } from "../../cluster/placement/group.ts";
import type { FleetState } from "../../cluster/placement/state.ts";

/** Names the keyspaces and groups that have fewer replicas on disk than the node count suggests. */
export function disklessWarnings({ nodes, groups }: FleetState): string[] {
  const active = [...nodes.values()].filter(({ state }) => state === "active");
  const disks = active.filter(({ inMemory }) => !inMemory).length;
  if (disks === 0) return [];
  const warnings = new Set<string>();
  for (const group of groups.values()) {
    if (group.state !== "active" || group.system || isInMemory(group)) continue;
    const owner = describeModuleOwner(group);
    if (disks < Math.min(group.replicas, active.length)) {
      warnings.add(
        `${owner} has at most ${disks} of its ${group.replicas} replicas on disk: give more nodes a dataDir`,
      );
    } else if (group.members.some((id) => nodes.get(id)?.inMemory)) {
      warnings.add(
        `${owner} has voters without a disk: they are replaced once all nodes are upgraded and ` +
          "nodes with a disk have its code and have finished probation",
      );
    }
  }
  return [...warnings];
}
