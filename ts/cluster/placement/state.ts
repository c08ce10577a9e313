/** The fleet's state and its accessors. Field names are part of the stored format. */
import { isInMemory } from "../../base/durability.ts";
import { UNREACHABLE_AFTER_MS } from "../../base/limits.ts";
import { type FleetGroup, isNativeGroup, isPartOf } from "./group.ts";
import { FleetGroups } from "./group-index.ts";
import type { RestorePointsRecord } from "./restore-points.ts";

/** Group id of the fleet itself. */
export const FLEET_GROUP = 1;
/** The name of the fleet group and of its module, which every node has. */
export const FLEET_NAME = "RaftFleet.Fleet";
/** The first group id that the fleet allocates. Ids increase and are never reused. */
export const FIRST_GROUP = 2;

/** A node of the cluster. */
export interface FleetNode {
  /** 52 random bits, stored in the node's data directory. */
  readonly id: number;
  readonly name: string;
  readonly zone: string;
  /** The host name, for operators. Absent for a node that last joined with 0.4.0. */
  readonly host?: string;
  /** The advertised address, or `null` for a standalone node. */
  readonly address: string | null;
  readonly version: string;
  /** Incremented each time the node opens its data directory. */
  readonly incarnation: number;
  /** The modules that the node's application has bound. */
  readonly modules: readonly string[];
  /** A leaving node receives no new replicas, and its existing ones move away. */
  readonly state: "active" | "leaving";
  /** The node is leaving because it was unreachable for too long, not by request. */
  readonly purged: boolean;
  /** When `state` last changed, as Unix time in milliseconds. */
  readonly since: number;
  /** When the fleet's leader lost contact with the node, as Unix time in milliseconds. */
  readonly unreachableSince: number | null;
  /** An operator has asked to move voters off this node wherever possible. */
  readonly drained?: boolean;
  /** The node is diskless, and loses its data when its process exits. */
  readonly inMemory?: true;
  /** One of `BASE_LEVEL_FLAGS`, like the next three. They decide how old log entries replay. */
  readonly keepsShards?: true;
  readonly keepsInMemory?: true;
  readonly placesSafely?: true;
  readonly supportsTransactions?: true;
  /** Read through `featureLevelOf`. */
  readonly featureLevel?: number;
  /** Its option `nodeProbationPeriod`, in milliseconds. */
  readonly probationPeriod?: number;
  /** Read through `isOnProbation`, because it applies only while all nodes support the rule. */
  readonly onProbation?: true;
}

/** The fleet's state. Immutable. */
export interface FleetState {
  /** Set once, when the cluster is founded. */
  readonly clusterId: string | null;
  readonly nodes: ReadonlyMap<number, FleetNode>;
  readonly groups: FleetGroups;
  readonly nextGroup: number;
  /** Tokens of removed groups, oldest first. They stop a delayed `addGroup` from recreating one. */
  readonly spentTokens: readonly string[];
  /** The last incarnation of each node that left by request, oldest first. It cannot rejoin. */
  readonly departed: ReadonlyMap<number, number>;
  /** The names of nodes declared lost, oldest first. They can never rejoin. */
  readonly lost: ReadonlyMap<number, string>;
  /** A release without the safe placement rules would compute other targets from the fleet's log. */
  readonly needsSafePlacement?: true;
  /** Transactions may be in use, so a backup needs a cut. */
  readonly transactionsEnabled?: true;
  /** Read through `enabledFeatureLevel`. */
  readonly featureLevel?: number;
  /** Since when every member has had a level that is not enabled, as Unix time in milliseconds. */
  readonly upgradedAt?: number;
  /** Absent until a member has tried to write a restore point. */
  readonly restorePoints?: RestorePointsRecord;
}

/** The fleet before any command. */
export function emptyFleet(): FleetState {
  return {
    clusterId: null,
    nodes: new Map(),
    groups: FleetGroups.none,
    nextGroup: FIRST_GROUP,
    spentTokens: [],
    departed: new Map(),
    lost: new Map(),
  };
}

/** A lookup cache. Module lists are immutable, so entries never go stale. */
const modulesOf = new WeakMap<FleetNode["modules"], ReadonlySet<string>>();

/** The group with this id, if it exists. */
export function groupById({ groups }: FleetState, id: number): FleetGroup | undefined {
  return groups.byId(id);
}

/** The Raft group that has this id, or that replicates the shard with it. */
export function raftGroupById({ groups }: FleetState, id: number): FleetGroup | undefined {
  return groups.byId(groups.byId(id)?.sharedGroup ?? id);
}

/**
 * Whether a group's removal is complete, so its replicas may be deleted. False for an id that this
 * state has not allocated yet.
 */
export function isGroupDeleted(state: FleetState, id: number): boolean {
  return id < state.nextGroup && id !== FLEET_GROUP && groupById(state, id) === undefined;
}

/** Whether a group's removal is in progress or complete. */
export function isRemoved(state: FleetState, id: number): boolean {
  return groupById(state, id)?.state === "removing" || isGroupDeleted(state, id);
}

/** The nodes that may hold a replica of a group, the preferred leader first. */
export function holdersOf(fleet: FleetState, id: number): readonly number[] {
  const group = groupById(fleet, id);
  return group === undefined ? [] : [...group.members, ...group.leaving, ...group.learners];
}

/** The nodes that may currently vote in a group. */
export function votersOf(fleet: FleetState, id: number): readonly number[] {
  const group = groupById(fleet, id);
  return group === undefined ? [] : [...group.members, ...group.leaving];
}

/** The groups that must remove a node before it can leave. */
export function groupsOfNode(state: FleetState, node: number): FleetGroup[] {
  return state.groups.all().filter((group) => isPartOf(group, node));
}

/**
 * The unreachable nodes that share a group with `node`, and so may block its drain or departure.
 */
export function nodesBlockingDrain(
  state: FleetState,
  node: number,
  unreachable: Iterable<number>,
): number[] {
  const held = groupsOfNode(state, node);
  return [...unreachable].filter((other) => held.some((group) => isPartOf(group, other)));
}

/** The names of the existing consensus groups whose restore is unfinished. */
export function heldGroups({ groups, restorePoints }: FleetState): string[] {
  return restorePoints?.heldGroups.flatMap((id) => groups.byId(id)?.name ?? []) ?? [];
}

/** Whether a node is in the fleet and not marked unreachable. */
export function isReachable(state: FleetState, node: number): boolean {
  return state.nodes.get(node)?.unreachableSince === null;
}

/**
 * Milliseconds until an unreachable node is purged. A diskless node gets less than `window`: it is
 * unlikely to return with its data, and another node may fail in the meantime.
 */
export function purgeDelay({ inMemory }: FleetNode, window: number): number {
  return inMemory ? Math.min(window, UNREACHABLE_AFTER_MS) : window;
}

/** Whether a node has bound a module. */
export function hasModule({ modules }: FleetNode, module: string): boolean {
  if (module === FLEET_NAME) return true;
  return modulesOf.getOrInsertComputed(modules, () => new Set(modules)).has(module);
}

/** Whether a node has a group's module or, for a shared group, that of any of its shards. */
export function hasCode(node: FleetNode, group: Pick<FleetGroup, "module" | "shards">): boolean {
  return (
    group.shards?.some(({ module }) => hasModule(node, module)) ?? hasModule(node, group.module)
  );
}

/** Whether any node, reachable or not, has bound a module. */
export function isBoundAnywhere({ nodes }: FleetState, module: string): boolean {
  return [...nodes.values()].some((node) => hasModule(node, module));
}

/** Whether a node is drained and no node that could take its groups has the module. */
export function isDrainedWithoutSuccessor(state: FleetState, id: number, module: string): boolean {
  if (state.nodes.get(id)?.drained !== true) return false;
  return !eligibleNodes(state, null).some((node) => hasModule(node, module));
}

/** Whether a node is reachable and has the group's module, according to the fleet. */
export function canLead(state: FleetState, group: FleetGroup, id: number): boolean {
  const node = state.nodes.get(id);
  return node?.unreachableSince === null && hasCode(node, group);
}

/**
 * Whether a group can leave a node only once another node has its module. This is not required if
 * the node merely stores a native group that is initialized and on disk.
 */
export function needsSuccessor(state: FleetState, group: FleetGroup, id: number): boolean {
  return !isNativeGroup(group) || !group.created || isInMemory(group) || canLead(state, group, id);
}

/**
 * The nodes that may receive new replicas and have bound `module`, unless that is `null`. Drained
 * nodes qualify only if there are no others.
 */
export function eligibleNodes(
  state: FleetState,
  module: string | null,
  isAllowed: (node: FleetNode) => boolean = () => true,
): FleetNode[] {
  const able = [...state.nodes.values()].filter(
    (node) =>
      node.state === "active" &&
      node.unreachableSince === null &&
      isAllowed(node) &&
      (module === null || hasModule(node, module)),
  );
  const open = able.filter((node) => !node.drained);
  return open.length > 0 ? open : able;
}

/** Returns the state with a node added or replaced. */
export function withNode(state: FleetState, node: FleetNode): FleetState {
  return { ...state, nodes: new Map(state.nodes).set(node.id, node) };
}

/** Returns the state with a group added or replaced. */
export function withGroup(state: FleetState, group: FleetGroup): FleetState {
  return { ...state, groups: state.groups.with(group) };
}

/** The snapshot form of the state, with plain values only. */
export interface FleetImage extends Omit<FleetState, "groups"> {
  readonly groups: ReadonlyMap<string, FleetGroup>;
}

/** Groups by name. Readers use only the values, so a second group of a name gets any free key. */
export function imageOfGroups(groups: readonly FleetGroup[]): FleetImage["groups"] {
  const image = new Map<string, FleetGroup>();
  for (const group of groups)
    image.set(image.has(group.name) ? `RaftKV.${group.id}` : group.name, group);
  return image;
}

/** Converts the state to and from its snapshot form. */
export const fleetImage = {
  pack: ({ groups, ...rest }: FleetState): FleetImage => ({
    ...rest,
    groups: imageOfGroups(groups.all()),
  }),
  unpack: (image: unknown): FleetState => {
    const { groups, ...rest } = image as FleetImage;
    let restored = FleetGroups.none;
    for (const group of groups.values()) restored = restored.with(group);
    return { ...rest, groups: restored };
  },
};

/** Records that a node has no replica of a removed group, and deletes the group after the last. */
export function withoutReplica(state: FleetState, id: number, node: number): FleetState {
  const group = groupById(state, id);
  if (group?.state !== "removing") return state;
  const members = group.members.filter((member) => member !== node);
  if (members.length > 0) return withGroup(state, { ...group, members });
  return { ...state, groups: state.groups.without(group) };
}
