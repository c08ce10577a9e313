/** Placement never lowers safety (docs/internals/cluster.md, "Safe placement"). */
import type { FleetState } from "../../../ts/cluster/placement/state.ts";

/**
 * Checks the targets that one entry of the fleet's log has set, in a cluster whose groups are all
 * on disk and whose established nodes are enough for them. @throws the broken rule
 */
export function checkPlacement(before: FleetState, after: FleetState): void {
  const records = (id: number) => [before.nodes.get(id), after.nodes.get(id)];
  const isLive = (id: number) => records(id).every((node) => node?.unreachableSince === null);
  const isDown = (id: number) => records(id).every((node) => node?.unreachableSince !== null);
  for (const { before: old, after: group } of after.groups.changesSince(before.groups)) {
    if (group?.state !== "active") continue;
    const { name, members } = group;
    for (const node of members.map((id) => after.nodes.get(id))) {
      if (node?.inMemory) throw new Error(`${name} has the diskless voter ${node.address}`);
      if (node?.onProbation) throw new Error(`${name} has the voter ${node.address} on probation`);
    }
    // An unconfirmed target may be abandoned: its new members never became voters.
    if (old === undefined || old.confirmed !== old.version) continue;
    const dropped = old.members.filter((id) => !members.includes(id));
    const adds = members.some((id) => !old.members.includes(id));
    if (old.members.some(isDown) && (adds || dropped.some(isLive)) && dropped.every(isLive)) {
      throw new Error(`${name} is rebalanced before its unreachable voter is replaced`);
    }
  }
}
