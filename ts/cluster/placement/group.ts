/** The fleet's record of a consensus group. */

import type { GroupOverrides } from "../../base/group-overrides.ts";
import type { Gap } from "./recovery-gaps.ts";

/** Plain data that the fleet stores for opening a group's replicas. */
export type GroupSettings = Readonly<Record<string, unknown>>;

/** A shard, as the record of its shared group lists it. */
export interface SharedShard {
  readonly id: number;
  readonly module: string;
}

/**
 * A consensus group, or a shard in a shared one. `members` and `learners` are its *target*. The group's leader changes the Raft
 * membership to match and confirms it, after which balancing may set the next target.
 */
export interface FleetGroup extends GroupOverrides {
  readonly id: number;
  readonly name: string;
  /**
   * In a system group every node with the module is a member. A few vote; the rest are learners.
   */
  readonly system: boolean;
  /** The desired number of voters. A small cluster may provide fewer. */
  readonly replicas: number;
  /** The voters, preferred leader first. During removal, the nodes that have yet to confirm it. */
  readonly members: readonly number[];
  /** The explicitly preferred leader, which applies while it is a voter. */
  readonly preferred?: number;
  /**
   * Equals `preferred` if leader spreading chose it. Snapshots from before 0.3.0 may lack this field,
   * so a command's effect may depend on it only in a shared group.
   */
  readonly spreadTo?: number;
  /**
   * The number of forced recoveries, and the last safe index of the latest. As with `spreadTo`, no
   * command's effect may depend on it.
   */
  readonly rewound?: { readonly times: number; readonly to: number };
  /** Recent recovery gaps, under the same restriction. In-memory groups have none. */
  readonly gaps?: readonly Gap[];
  /** Node ids of members that do not vote; only system groups have them. */
  readonly learners: readonly number[];
  /** Nodes that may still hold a replica of an earlier target. */
  readonly leaving: readonly number[];
  /** Incremented for each new target. */
  readonly version: number;
  /** Version of the last target that the group's leader confirmed, 0 = none yet. */
  readonly confirmed: number;
  /**
   * Set by the first confirmation. Until then, `members[0]` is responsible for creating the group.
   */
  readonly created: boolean;
  /** The name of the group's module. */
  readonly module: string;
  readonly settings: GroupSettings;
  readonly state: "active" | "removing";
  /** The idempotency key of the request that added the group. */
  readonly token: string;
  /** For a shard in a shared group, that group's id. The shard's placement is a copy of the group's. */
  readonly sharedGroup?: number;
  /** For a shared group, its shards. It is removed with the last of them. */
  readonly shards?: readonly SharedShard[];
  /** For a shared group, an upper bound on the size of its manifest. */
  readonly manifestBytes?: number;
}

/** The fields that belong to a shard itself, and not to the group that it is in. */
type ShardIdentity = Pick<FleetGroup, "id" | "name" | "module" | "settings" | "token">;

/** The record of a shard in a shared group. */
export function placedIn(
  { shards: _shards, manifestBytes: _bytes, ...group }: FleetGroup,
  { id, name, module, settings, token }: ShardIdentity,
): FleetGroup {
  return { ...group, id, name, module, settings, token, sharedGroup: group.id };
}

/** Whether a group holds shards that have records of their own. */
export function isSharedGroup({ settings }: Pick<FleetGroup, "settings">): boolean {
  return settings.shared === true;
}

/** The id of the Raft group that replicates a shard or consensus group. */
export function raftGroupOf({ id, sharedGroup }: FleetGroup): number {
  return sharedGroup ?? id;
}

/** Whether an operator has chosen a group's leader. */
export function isPinned({ preferred, spreadTo, members }: FleetGroup): boolean {
  return preferred !== undefined && preferred !== spreadTo && members.includes(preferred);
}

/**
 * Whether the engine holds the group's state, so that a node can replicate it without the module.
 */
export function isNativeGroup({ settings }: Pick<FleetGroup, "settings">): boolean {
  return settings.kept !== undefined || isSharedGroup({ settings });
}

/** Describes the keyspace or consensus group that a module belongs to, for messages. */
export function describeModuleOwner({ name, settings: { keyspace } }: FleetGroup): string {
  return keyspace === undefined ? `consensus group ${name}` : `keyspace ${keyspace}`;
}

/** Whether a node is in the group's target, or may still hold a replica from an earlier one. */
export function isPartOf(group: FleetGroup, node: number): boolean {
  return (
    group.members.includes(node) || group.learners.includes(node) || group.leaving.includes(node)
  );
}

/** Whether a node is confirmed to be a non-voting member. */
export function isLearner({ learners, confirmed, version }: FleetGroup, node: number): boolean {
  return learners.includes(node) && confirmed === version;
}

/** The module name under which the fleet knows an application's group. */
export function groupModule(name: string): string {
  return `group:${name}`;
}

/** Whether an application added the group. Only raft-kv may send commands to the others. */
export function isApplicationGroup({ name, module }: FleetGroup): boolean {
  return module === groupModule(name);
}
