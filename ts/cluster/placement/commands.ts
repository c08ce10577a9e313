/** The fleet's commands, queries and replies. All tags and field names are wire format. */

import type { GroupOverrides } from "../../base/group-overrides.ts";
import type { Sharing } from "../../base/sharing.ts";
import type { FleetGroup, GroupSettings } from "./group.ts";
import type { Gap } from "./recovery-gaps.ts";
import type { BeginRestorePoint, HoldRestorePoints, ReportRestorePoint } from "./restore-points.ts";
import type { FleetImage, FleetNode } from "./state.ts";

/** A node's description in its join request. */
export type JoiningNode = Pick<
  FleetNode,
  | "id"
  | "name"
  | "zone"
  | "host"
  | "address"
  | "version"
  | "incarnation"
  | "modules"
  | "keepsShards"
  | "keepsInMemory"
  | "inMemory"
  | "placesSafely"
  | "supportsTransactions"
  | "featureLevel"
  | "probationPeriod"
>;

/** A command to the fleet. `now` is the sender's Unix time in milliseconds. */
export type FleetCommand =
  /**
   * Sets the cluster id, unless one is set, and returns the id in effect. `founder` is the only
   * member of the fleet group at that point.
   */
  | { readonly type: "foundCluster"; readonly clusterId: string; readonly founder: number }
  | AddGroup
  | RemoveGroup
  /** Reports that a node has deleted its replica of a removed group. */
  | { readonly type: "confirmRemoved"; readonly group: number; readonly node: number }
  | ConfirmTargets
  | ConfirmMembers
  | KeepMembers
  | PreferLeader
  | SetGroupOptions
  | RenewGroup
  /** Records a forced recovery that may lose entries after index `to`. */
  | {
      readonly type: "noteRewind";
      readonly group: number;
      readonly to: number;
      readonly gap?: Gap;
    }
  /** Makes an orphan replica the only member of a lost group. */
  | { readonly type: "adoptStray"; readonly group: number; readonly node: number }
  /** Enables transactions for good. Refused unless all nodes support them. */
  | { readonly type: "enableTransactions" }
  /** Enables a level above the first for good. Refused unless all nodes have it. */
  | { readonly type: "enableFeatureLevel"; readonly level: number }
  /** Starts the rollback period. Refused unless all nodes have a level above that of 0.5.0. */
  | { readonly type: "noteUpgrade"; readonly now: number }
  /** Sets the next target of at most `limit` misplaced groups. */
  | { readonly type: "balance"; readonly limit: number }
  | BeginRestorePoint
  | ReportRestorePoint
  | HoldRestorePoints
  | NodeCommand;

/** A command about a node. */
export type NodeCommand =
  /** Adds a node, or updates the address, incarnation and modules of one that rejoins. */
  | { readonly type: "joinNode"; readonly node: JoiningNode; readonly now: number }
  /** Moves the node's replicas away, and drops it once it has none. */
  | LeaveNode
  /** Adds modules that the node's application has bound. */
  | { readonly type: "bindModules"; readonly node: number; readonly modules: readonly string[] }
  /** Starts or stops moving voters off the node. */
  | { readonly type: "drainNode"; readonly node: number; readonly drained: boolean }
  /** Records since when the fleet's leader has been unable to reach the node. */
  | { readonly type: "markUnreachable"; readonly node: number; readonly since: number }
  /** The fleet's leader has reached the node. */
  | { readonly type: "markReachable"; readonly node: number; readonly now: number }
  | PurgeNode
  /** The node has stayed reachable for its probation period. */
  | { readonly type: "endProbation"; readonly node: number }
  /** Immediately removes nodes that an operator has declared permanently lost. */
  | { readonly type: "dropLostNodes"; readonly nodes: readonly number[] };

/** Starts a node's departure. Ignored if it refers to an earlier incarnation. */
export interface LeaveNode {
  readonly type: "leaveNode";
  readonly node: number;
  readonly incarnation?: number;
  readonly now: number;
}

/** Replaces a node that was marked unreachable for `window` milliseconds or longer. */
export interface PurgeNode {
  readonly type: "purgeNode";
  readonly node: number;
  readonly window: number;
  readonly now: number;
}

/** A target version that a group has reached. */
export interface ReachedTarget {
  readonly group: number;
  readonly version: number;
  /** The actual voters. */
  readonly members: readonly number[];
}

/** Confirms that groups have reached their targets. */
export interface ConfirmTargets {
  readonly type: "confirmTargets";
  readonly targets: readonly ReachedTarget[];
}

/** The single-group form of `ConfirmTargets`. No longer sent, but present in old logs. */
export interface ConfirmMembers extends ReachedTarget {
  readonly type: "confirmMembers";
}

/**
 * Abandons a target that the group's leader cannot reach, for example because a new voter is down.
 * The next target is planned from the given voters.
 */
export interface KeepMembers {
  readonly type: "keepMembers";
  readonly group: number;
  readonly version: number;
  /** The actual voters. */
  readonly members: readonly number[];
}

/** Makes a voter the preferred leader for as long as it stays in the group. */
export interface PreferLeader {
  readonly type: "preferLeader";
  readonly name: string;
  readonly node: number;
  /** Set by automatic leader spreading, as opposed to an operator. */
  readonly spreads?: true;
}

/** Changes the options of groups. Omitted options keep their values. */
export interface SetGroupOptions extends GroupOverrides {
  readonly type: "setGroupOptions";
  readonly groups: readonly number[];
  readonly replicas?: number;
}

/** Replaces an in-memory group that lost all replicas with an empty one of the same name. */
export interface RenewGroup {
  readonly type: "renewGroup";
  readonly group: number;
}

/** Adds a group. `token` is an idempotency key for as long as the group exists. */
export interface AddGroup extends GroupOverrides {
  readonly type: "addGroup";
  readonly name: string;
  readonly replicas: number;
  /** Makes every node with the module a member. `replicas` is then ignored. */
  readonly system?: boolean;
  readonly module: string;
  readonly settings: GroupSettings;
  readonly token: string;
  /** Places a shard in a shared group. This and `replaces` need feature level 5. */
  readonly sharing?: Sharing;
  /** The id of the shard with the same name whose keys this one is going to receive. */
  readonly replaces?: number;
}

/** Removes a group. With `token`, only if the group was added with that token. */
export interface RemoveGroup {
  readonly type: "removeGroup";
  readonly name: string;
  readonly token?: string;
}

/** The reasons for which the fleet refuses a command. */
export type FleetErrorCode =
  | "CLUSTER_MISMATCH"
  | "ALREADY_ADDED"
  | "CLEANUP_ONGOING"
  | "MODULE_NOT_BOUND"
  | "NOT_FOUND"
  | "INVALID_ARGUMENT"
  | "INVALID_OPTION";

/** The reply to a refused command. */
export interface FleetError {
  readonly ok: false;
  readonly code: FleetErrorCode;
  readonly message: string;
}

/** The reply to each type of command. */
export interface FleetReplies {
  foundCluster: { readonly ok: true; readonly clusterId: string };
  joinNode: { readonly ok: true } | FleetError;
  leaveNode: { readonly ok: true } | FleetError;
  bindModules: { readonly ok: true } | FleetError;
  drainNode: { readonly ok: true } | FleetError;
  addGroup:
    | { readonly ok: true; readonly group: number; readonly members: readonly number[] }
    | FleetError;
  removeGroup: { readonly ok: true; readonly group: number } | FleetError;
  confirmRemoved: { readonly ok: true };
  confirmTargets: { readonly ok: true };
  confirmMembers: { readonly ok: true };
  keepMembers: { readonly ok: true };
  preferLeader: { readonly ok: true } | FleetError;
  setGroupOptions: { readonly ok: true } | FleetError;
  enableTransactions: { readonly ok: true } | FleetError;
  enableFeatureLevel: { readonly ok: true } | FleetError;
  noteUpgrade: { readonly ok: true } | FleetError;
  adoptStray: { readonly ok: true };
  noteRewind: { readonly ok: true };
  renewGroup: { readonly ok: true };
  /** How many targets were set. */
  balance: { readonly ok: true; readonly retargeted: number };
  beginRestorePoint: { readonly ok: true; readonly holdsLock: boolean };
  reportRestorePoint: { readonly ok: true; readonly holdsLock: boolean };
  holdRestorePoints: { readonly ok: true };
  markUnreachable: { readonly ok: true };
  markReachable: { readonly ok: true };
  endProbation: { readonly ok: true };
  purgeNode: { readonly ok: true };
  dropLostNodes: { readonly ok: true };
}

/** Any reply. */
export type FleetReply = FleetReplies[FleetCommand["type"]];

/** A read of the fleet's state. */
export type FleetQuery =
  | { readonly type: "state" }
  | { readonly type: "nodes" }
  | { readonly type: "groups" }
  | { readonly type: "transactionsEnabled" }
  | { readonly type: "group"; readonly name: string };

/** The answer to each type of query. */
export interface FleetAnswers {
  state: FleetImage;
  nodes: readonly FleetNode[];
  groups: readonly FleetGroup[];
  group: FleetGroup | null;
  transactionsEnabled: boolean;
}

/** Any answer. */
export type FleetAnswer = FleetAnswers[FleetQuery["type"]];

/** A no-op that acts as a barrier: once it returns, the sender's fleet state is up to date. */
export const CATCH_UP = { type: "balance", limit: 0 } as const;
