/**
 * Which shards share a Raft group. This is part of the fleet's state machine, so a change to any
 * result needs a feature level.
 */

import type { AddGroup } from "./commands.ts";
import { type FleetGroup, isPinned, isSharedGroup, placedIn } from "./group.ts";
import {
  type FleetNode,
  type FleetState,
  groupById,
  hasModule,
  isReachable,
  withGroup,
} from "./state.ts";
import { firstTarget, majority, withPreferredFirst } from "./targets.ts";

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

/** The modules of a shared group's shards that some reachable node has bound. */
export function servedModules({ nodes }: FleetState, { shards = [] }: FleetGroup): string[] {
  const reachable = [...nodes.values()].filter((node) => node.unreachableSince === null);
  const modules = shards.map(({ module }) => module);
  return modules.filter((module) => reachable.some((node) => hasModule(node, module)));
}

/** The reachable voters of a group, the preferred leader first. */
export function liveVoters(state: FleetState, { preferred, members }: FleetGroup): FleetNode[] {
  return withPreferredFirst(preferred, members)
    .filter((id) => isReachable(state, id))
    .map((id) => state.nodes.get(id) as FleetNode);
}

/** The voters that could lead a shared group with this shard in it. None if it cannot enter. */
export function leadersWith(
  state: FleetState,
  group: FleetGroup,
  shard: SharedOptions & Pick<FleetGroup, "name" | "module">,
): number[] {
  const { shards, manifestBytes = 0, members } = group;
  if (shards === undefined || group.state !== "active" || isPinned(group)) return [];
  if (!hasOptions(group, shard) || shards.length >= SHARED_SHARDS_MAX) return [];
  if (manifestBytes + listedBytes(shard) > MANIFEST_BYTES_MAX) return [];
  const voters = liveVoters(state, group).filter((node) => hasModule(node, shard.module));
  if (voters.length === 0 || liveVoters(state, group).length < majority(members.length)) return [];
  const modules = servedModules(state, group);
  return voters
    .filter((node) => modules.every((module) => hasModule(node, module)))
    .map(({ id }) => id);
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
    const leaders = leadersWith(state, group, command);
    if (leader === undefined) return leaders.length > 0;
    return leaders.includes(leader) && liveVoters(state, group)[0]?.id === leader;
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
  const { members } = targetOf(id);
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

/** An upper bound on a shard's entry in the manifest. Its descriptor has the keyspace's name five times. */
function listedBytes({ name }: Pick<FleetGroup, "name">): number {
  return 5 * Buffer.byteLength(name) + 256;
}
