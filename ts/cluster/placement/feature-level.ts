/**
 * Feature levels: the one integer by which a release says what it understands.
 *
 * | Level | Release | Adds |
 * |---|---|---|
 * | 0 | before the oldest supported peer | appears only in stored fleet state |
 * | 1 | 0.2.0 with directory format 7 | transactions and ordered keyspaces |
 * | 2 | 0.3.0 | feature levels, and jobs with values that are not JSON |
 * | 3 | 0.4.0 | the automatic policy, read leases of clients, job limits, operations by prefix |
 * | 4 | 0.5.0 | levels that leave transactions off |
 */
import type { FleetNode, FleetState } from "./state.ts";

/** The level of the oldest release that can share a cluster with this one. */
export const BASE_FEATURE_LEVEL = 1;
/** The level from which members report their load for the automatic policy. Never enabled for it. */
export const AUTOMATIC_POLICY_LEVEL = 3;
/** The level of this release. */
export const FEATURE_LEVEL = 4;
/** Up to this level, that of 0.4.0, enabling a level also enables transactions. Logs replay so. */
export const LAST_LEVEL_WITH_TRANSACTIONS = 3;

/**
 * Announced beside the level, because base-level nodes read these instead. Every node that passes
 * the handshake has all of them.
 */
export const BASE_LEVEL_FLAGS = {
  keepsShards: true,
  endsLives: true,
  knowsAlarms: true,
  keepsInMemory: true,
  adoptsStrays: true,
  placesSafely: true,
  fencesSessions: true,
  supportsTransactions: true,
} as const;

/** What a node announces about its release. */
export type Release = Pick<FleetNode, "featureLevel" | "supportsTransactions">;

/** The level that a node announced when it last joined. */
export function featureLevelOf({ featureLevel, supportsTransactions }: Release): number {
  return supportsTransactions ? (featureLevel ?? BASE_FEATURE_LEVEL) : 0;
}

/**
 * The nodes, reachable or not, that keep a level from being enabled. A node at level 0 cannot
 * connect until it is upgraded, so it counts only where base-level replicas count it too.
 */
export function nodesBlocking(nodes: Iterable<FleetNode>, level: number): FleetNode[] {
  const lowest = level > BASE_FEATURE_LEVEL ? BASE_FEATURE_LEVEL : 0;
  return [...nodes].filter((it) => featureLevelOf(it) >= lowest && featureLevelOf(it) < level);
}

/** The level that the cluster relies on. Nodes below it cannot join. It never falls. */
export function enabledFeatureLevel({ featureLevel, transactionsEnabled }: FleetState): number {
  return featureLevel ?? (transactionsEnabled ? BASE_FEATURE_LEVEL : 0);
}
