/**
 * Which shards share a Raft group. This is part of the fleet's state machine, so a change to any
 * result needs a feature level.
 */

import type { AddGroup } from "./commands.ts";
import { type FleetGroup, isPinned, isSharedGroup, placedIn, type SharedShard } from "./group.ts";
import { eligibleVoters, lacksDiskFor, mustVacate } from "./safety.ts";
import {
  type FleetNode,
  type FleetState,
  groupById,
  hasModule,
  isReachable,
  withGroup,
} from "./state.ts";
import { firstTarget, majority, withPreferredFirst } from "./targets.ts";
import { firstVoters, type PlacedGroup } from "./voters.ts";

/** The module of a shared group's own record, and the start of its name. */
export const SHARED_NAME = "RaftKV.Shared";

/** Shards per group. A change of its members rewrites the record of each. */
export const SHARED_SHARDS_MAX = 512;

/** Below the engine's limit, so that it accepts every shard that the fleet adds. */
const MANIFEST_BYTES_MAX: number = 320 * 1024;

/** What a removed shard leaves in the manifest. */
const TOMBSTONE_BYTES = 4;

/** Ids that are tried for a new group until one places a replica on its intended leader. */
const IDS_TRIED_MAX = 64;

/** The options that shards must have in common to share a group. */
export type SharedOptions = Pick<FleetGroup, "replicas" | "durability" | "electionTimeout">;

/** Whether a group has the options that a shard needs. */
export function hasOptions(group: SharedOptions, wanted: SharedOptions): boolean {
  return (
    group.replicas === wanted.replicas &&
    group.durability === wanted.durability &&
    group.electionTimeout === wanted.electionTimeout
  );
}

/** A shared group's shards, except those that no node could lead, here or in another group. */
export function neededShards(state: FleetState, group: FleetGroup): SharedShard[] {
  const able = [...state.nodes.values()].filter(
    (node) =>
      node.state === "active" &&
      node.unreachableSince === null &&
      !lacksDiskFor(state, group, node.id),
  );
  return (group.shards ?? []).filter(({ module }) => able.some((node) => hasModule(node, module)));
}

/** Whether a voter can go on leading a shared group, for all the shards that need a leader. */
export function servesAll(state: FleetState, group: FleetGroup, id: number): boolean {
  const node = state.nodes.get(id);
  if (node === undefined || mustVacate(state, group, id)) return false;
  return neededShards(state, group).every(({ module }) => hasModule(node, module));
}

/** The reachable voters of a group, the preferred leader first. */
export function liveVoters(state: FleetState, { preferred, members }: FleetGroup): FleetNode[] {
  return withPreferredFirst(preferred, members)
    .filter((id) => isReachable(state, id))
    .map((id) => state.nodes.get(id) as FleetNode);
}

/** Whether a group is open to a further shard, after `entering` others with names as long. */
export function hasRoomFor(
  group: FleetGroup,
  shard: Pick<FleetGroup, "name">,
  entering = 0,
): boolean {
  const { shards, manifestBytes = 0 } = group;
  if (shards === undefined || group.state !== "active" || isPinned(group)) return false;
  return (
    shards.length + entering < SHARED_SHARDS_MAX &&
    manifestBytes + (entering + 1) * listedBytes(shard) <= MANIFEST_BYTES_MAX
  );
}

/** Shared groups with more shards come first, and older ones among equals. */
export function bySize(a: FleetGroup, b: FleetGroup): number {
  return (b.shards?.length ?? 0) - (a.shards?.length ?? 0) || a.id - b.id;
}

/** Adds a shard to a shared group. Returns `undefined` if no node could lead it. */
export function addSharedShard(
  before: FleetState,
  command: AddGroup,
): { readonly shard: FleetGroup; readonly state: FleetState } | undefined {
  const existing = chooseGroup(before, command);
  const group = existing ?? newGroup(before, command);
  if (group === undefined) return undefined;
  const id = existing === undefined ? group.id + 1 : before.nextGroup;
  const shard = placedIn(group, { ...command, id });
  const grown = {
    ...group,
    shards: [...(group.shards ?? []), { id, module: command.module }],
    manifestBytes: (group.manifestBytes ?? 0) + listedBytes(command),
  };
  return { shard, state: withGroup(withGroup({ ...before, nextGroup: id + 1 }, grown), shard) };
}

/** Deletes a shard's record. Its group's leader then removes it from the log. */
export function withoutSharedShard(state: FleetState, shard: FleetGroup): FleetState {
  const group = groupById(state, shard.sharedGroup as number) as FleetGroup;
  const shards = (group.shards ?? []).filter(({ id }) => id !== shard.id);
  const manifestBytes = (group.manifestBytes ?? 0) - listedBytes(shard) + TOMBSTONE_BYTES;
  const groups = state.groups.without(shard).with({ ...group, shards, manifestBytes });
  return { ...state, groups };
}

function chooseGroup(state: FleetState, command: AddGroup): FleetGroup | undefined {
  const { sharing: { into, leader, apart } = {}, replaces = 0 } = command;
  if (apart) return undefined;
  const left = groupById(state, replaces)?.sharedGroup;
  const suits = (group: FleetGroup) => {
    if (!hasOptions(group, command) || !hasRoomFor(group, command)) return false;
    const voters = liveVoters(state, group);
    if (voters.length < majority(group.members.length)) return false;
    return (
      leader === undefined ? voters : voters.filter(({ id }, at) => at === 0 && id === leader)
    ).some((node) => hasModule(node, command.module) && servesAll(state, group, node.id));
  };
  const groups = state.groups.all().filter((group) => isSharedGroup(group) && group.id !== left);
  const rank = ({ id }: FleetGroup) => (id === into ? 0 : 1);
  return groups.sort((a, b) => rank(a) - rank(b) || bySize(a, b)).find(suits);
}

/** Placement is a function of the id, so a group for a given leader skips the ids that miss it. */
function newGroup(state: FleetState, command: AddGroup): FleetGroup | undefined {
  const {
    replicas,
    durability,
    electionTimeout,
    module,
    sharing: { leader, pinned } = {},
  } = command;
  const common = {
    system: false,
    replicas,
    ...(durability !== undefined && { durability }),
    ...(electionTimeout !== undefined && { electionTimeout }),
    module: SHARED_NAME,
    settings: { shared: true },
  };
  const targetOf = (id: number) => firstTarget(state, { ...common, id, shards: [{ id, module }] });
  const node = state.nodes.get(leader ?? 0);
  const ids = Array.from({ length: IDS_TRIED_MAX }, (_, skipped) => state.nextGroup + skipped);
  const led = node && ids.find((id) => targetOf(id).members.includes(node.id));
  const id = led ?? state.nextGroup;
  const placed = targetOf(id).members;
  const members = placed.length > 0 ? placed : withDrainedLeader(state, { ...common, id }, command);
  if (members.length === 0) return undefined;
  const preferred = led === undefined ? undefined : leader;
  // The first member creates the group, for which it needs the module.
  const creator = node && hasModule(node, module) ? preferred : undefined;
  const name = `${SHARED_NAME}.${id}`;
  return {
    ...{ id, name, token: name, ...common, state: "active" },
    ...{ members: withPreferredFirst(creator, members), learners: [], leaving: [] },
    ...(preferred !== undefined && { preferred, ...(!pinned && { spreadTo: preferred }) }),
    ...{ version: 1, confirmed: 0, created: false },
  };
}

/**
 * The voters for a shard that moves although only drained nodes have its module. It stays with one
 * of them, so that the group that it leaves can drain.
 */
function withDrainedLeader(state: FleetState, group: PlacedGroup, command: AddGroup): number[] {
  const [leader] = eligibleVoters(state, group, command.module);
  if (leader === undefined || command.replaces === undefined) return [];
  return [...new Set([leader.id, ...firstVoters(state, group)])].slice(0, group.replicas);
}

/** An upper bound on a shard's entry in the manifest. Its descriptor has the keyspace's name five times. */
function listedBytes({ name }: Pick<FleetGroup, "name">): number {
  return 5 * Buffer.byteLength(name) + 256;
}
