/** Status warnings for quorums that depend on one zone although there are at least three. */

import { FAULT_TOLERANT_VOTERS } from "../../base/limits.ts";
import { describeModuleOwner } from "../../cluster/placement/group.ts";
import { placeGroup, systemVoters } from "../../cluster/placement/placement.ts";
import { isOnProbation, lacksDiskFor } from "../../cluster/placement/safety.ts";
import {
  FLEET_GROUP,
  type FleetNode,
  type FleetState,
  hasModule,
} from "../../cluster/placement/state.ts";
import { majority } from "../../cluster/placement/targets.ts";

/**
 * This has two causes: placement prefers nodes with the code over zone diversity, and up to five
 * nodes vote in the fleet regardless of their zones.
 */
export function zoneWarnings(fleet: FleetState): string[] {
  const active = [...fleet.nodes.values()].filter(
    ({ id, state }) =>
      state === "active" && !isOnProbation(fleet, id) && !lacksDiskFor(fleet, {}, id),
  );
  if (!areSpread(active)) return [];
  const warnings = new Map<string, string>();
  for (const group of fleet.groups.values()) {
    const { state, system, members, module } = group;
    if (state !== "active" || system || members.length < FAULT_TOLERANT_VOTERS) continue;
    const critical = criticalZone(fleet, members);
    if (critical === undefined || areSpread(active.filter((node) => hasModule(node, module))))
      continue;
    const risk = `${describeModuleOwner(group)} would be unavailable without zone ${critical}`;
    warnings.set(module, `${risk}: bind its code on a node in each zone`);
  }
  const critical = criticalZone(
    fleet,
    placeGroup(FLEET_GROUP, systemVoters(active.length), active),
  );
  if (critical === undefined) return [...warnings.values()];
  const risk = `the cluster would lose its quorum without zone ${critical}`;
  return [...warnings.values(), `${risk}: add a node in another zone`];
}

function areSpread(nodes: readonly FleetNode[]): boolean {
  return new Set(nodes.map(({ zone }) => zone)).size >= FAULT_TOLERANT_VOTERS;
}

function criticalZone({ nodes }: FleetState, voters: readonly number[]): string | undefined {
  const zones = voters.map((id) => nodes.get(id)?.zone);
  return zones.find((zone) => zones.filter((it) => it !== zone).length < majority(zones.length));
}
