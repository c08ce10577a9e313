/**
 * Feature levels: the one integer by which a release says what it understands.
 *
 * | Level | Release | Adds |
 * |---|---|---|
 * | 0 | 0.1.0, and 0.2.0 with directory format 5 | |
 * | 1 | 0.2.0 with directory format 7 | transactions and ordered keyspaces |
 * | 2 | 0.3.0 | feature levels, and jobs with values that are not JSON |
 * | 3 | 0.4.0 | the automatic policy, read leases of clients, job limits, operations by prefix |
 * | 4 | 0.5.0 | segments of idempotency keys, levels that leave transactions off, the directory's `convert` command, a policy's `kind`, the fleet's record of restore points |
 * | 5 | 0.6.0 | indexes with an `{ each }` field, which streams use, and shared groups |
 *
 * Levels below that of the previous release remain in stored fleet state: in logs, and for nodes that have been
 * down since an upgrade that stopped all nodes.
 */
import { RaftKVError } from "../../base/errors.ts";
import type { FleetNode, FleetState } from "./state.ts";

/** The level that transactions need. */
export const FIRST_FEATURE_LEVEL = 1;
/** The level that indexes with an `{ each }` field need. */
export const ELEMENT_INDEXES_LEVEL = 5;
/** The level from which shards share groups, and move between them. */
export const SHARING_LEVEL = 5;
/** The level from which a quiet shard's idempotency keys expire too. */
export const ID_RETIREMENT_LEVEL = 5;

/** The level of this release. */
export const FEATURE_LEVEL = 5;
/**
 * The oldest release that can share a cluster with this one. Every peer has its level, so only what
 * a higher level adds needs a gate. A cluster can roll back to it until such a level is enabled.
 */
export const PREVIOUS_RELEASE = { version: "0.5.0", level: 4 } as const;
/** How long a cluster stays able to roll back after its last member was upgraded. */
export const ROLLBACK_PERIOD_MS: number = 24 * 60 * 60 * 1_000;
/** Up to this level, that of 0.4.0, enabling a level also enables transactions. Logs replay so. */
export const LAST_LEVEL_WITH_TRANSACTIONS = 3;

/** For each level, the lowest level of its release's peers. Logs replay with these numbers. */
const LOWEST_PEER: Readonly<Record<number, number>> = { 1: 0, 2: 1, 3: 1, 4: 3, 5: 4 };

/** Announced beside the level, because the fleet's rules read them. */
export const BASE_LEVEL_FLAGS = {
  keepsShards: true,
  keepsInMemory: true,
  placesSafely: true,
  supportsTransactions: true,
} as const;

/** What a node announces about its release. */
type Release = Pick<FleetNode, "featureLevel" | "supportsTransactions">;

/** The level that a node announced when it last joined. */
export function featureLevelOf({ featureLevel, supportsTransactions }: Release): number {
  return supportsTransactions ? (featureLevel ?? FIRST_FEATURE_LEVEL) : 0;
}

/** The refusal of a peer from before 0.5.0. */
export function outdatedError(peer: string): RaftKVError {
  const message =
    `${peer} runs a release before raft-kv 0.5.0, from which no rolling upgrade works: stop all ` +
    "nodes and clients, then start them with the new release. See docs/operations/upgrades.md";
  return new RaftKVError("CLUSTER_MISMATCH", message, { outcome: "not applied" });
}

/**
 * The nodes, reachable or not, that keep a level from being enabled. A node that cannot connect to
 * that level's release until it is upgraded does not count.
 */
export function nodesBlocking(nodes: Iterable<FleetNode>, level: number): FleetNode[] {
  const lowest = LOWEST_PEER[level] ?? PREVIOUS_RELEASE.level;
  return [...nodes].filter((it) => featureLevelOf(it) >= lowest && featureLevelOf(it) < level);
}

/** The level that the cluster relies on. Nodes below it cannot join. It never falls. */
export function enabledFeatureLevel({ featureLevel, transactionsEnabled }: FleetState): number {
  return featureLevel ?? (transactionsEnabled ? FIRST_FEATURE_LEVEL : 0);
}

/** The members that last joined with 0.4.0. The previous release still lets them return. */
export function outdatedMembers({ nodes }: FleetState): FleetNode[] {
  return nodesBlocking(nodes.values(), PREVIOUS_RELEASE.level);
}

/** The highest level that any node has announced. */
export function newestFeatureLevel({ nodes }: FleetState): number {
  return Math.max(0, ...nodes.values().map(featureLevelOf));
}

/** Whether every member has a level that would rule out a rollback, and that is not enabled yet. */
export function isUpgradeUnfinalized(fleet: FleetState): boolean {
  const level = newestFeatureLevel(fleet);
  return (
    level > Math.max(enabledFeatureLevel(fleet), PREVIOUS_RELEASE.level) &&
    nodesBlocking(fleet.nodes.values(), level).length === 0
  );
}
