/** Whether the cluster can still roll back, and the operator's command that ends that. */

import type { RestoreHold } from "../../base/restore-hold.ts";
import {
  enabledFeatureLevel,
  newestFeatureLevel,
  nodesBlocking,
  outdatedMembers,
  PREVIOUS_RELEASE,
  ROLLBACK_PERIOD_MS,
} from "../../cluster/placement/feature-level.ts";
import type { FleetState } from "../../cluster/placement/state.ts";
import type { AdminPorts } from "../ports.ts";
import type { UpgradeView } from "../types.ts";

/** `featureLevel` may be newer than the local fleet state. */
export function upgradeView(
  fleet: FleetState,
  featureLevel: number = enabledFeatureLevel(fleet),
): UpgradeView {
  const newestLevel = Math.max(newestFeatureLevel(fleet), featureLevel);
  const isPending = featureLevel < newestLevel;
  const older = isPending ? nodesBlocking(fleet.nodes.values(), newestLevel) : [];
  const since = isPending ? fleet.upgradedAt : undefined;
  // 0.5.0 would let a member of 0.4.0 return, which cannot read what this release writes.
  const canRollBack = featureLevel <= PREVIOUS_RELEASE.level && outdatedMembers(fleet).length === 0;
  return {
    featureLevel,
    newestLevel,
    rollbackTo: canRollBack ? PREVIOUS_RELEASE.version : null,
    waitsFor: older.map(({ name }) => name),
    finalizesAt: since === undefined ? null : new Date(since + ROLLBACK_PERIOD_MS).toISOString(),
  };
}

/** 0.5.0 ignores the claims of restores, so it would take writes to half-restored data. */
export function withUnfinishedRestore(
  view: UpgradeView,
  holds: readonly RestoreHold[],
): UpgradeView {
  if (view.rollbackTo === null || !holds.some(({ claims }) => claims)) return view;
  return { ...view, rollbackTo: null, rollbackWaitsForRestore: true };
}

/** Enables the newest level now. @throws `UPGRADE_REQUIRED` while a member lacks it */
export async function finalizeUpgrade(ports: AdminPorts): Promise<UpgradeView> {
  const level = newestFeatureLevel(ports.fleet());
  await ports.enableFeatureLevel(level);
  return upgradeView(ports.fleet(), level);
}
