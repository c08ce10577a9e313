/** The fleet's state machine: the cluster's nodes, its groups, and their target placement. */
import { isInMemory } from "../../base/durability.ts";
import { pickOverrides } from "../../base/group-overrides.ts";
import { SYSTEM_VOTERS_MAX } from "../../base/limits.ts";
import type { DataModule } from "../../replica/machine/data-module.ts";
import type {
  AddGroup,
  FleetAnswer,
  FleetCommand,
  FleetError,
  FleetErrorCode,
  FleetQuery,
  FleetReply,
  KeepMembers,
  PreferLeader,
  ReachedTarget,
  RemoveGroup,
  SetGroupOptions,
} from "./commands.ts";
import {
  enabledFeatureLevel,
  FIRST_FEATURE_LEVEL,
  isUpgradeUnfinalized,
  LAST_LEVEL_WITH_TRANSACTIONS,
  nodesBlocking,
} from "./feature-level.ts";
import { type FleetGroup, isSharedGroup, raftGroupOf } from "./group.ts";
import { adoptOrphan, recordRewind } from "./lost-nodes.ts";
import { applyNodeCommand, dropIfUnreferenced } from "./node-commands.ts";
import { applyRestorePointCommand, withHeldGroups } from "./restore-points.ts";
import { usesSafePlacement } from "./safety.ts";
import { addSharedShard, withoutSharedShard } from "./sharing.ts";
import {
  emptyFleet,
  FLEET_GROUP,
  FLEET_NAME,
  type FleetState,
  fleetImage,
  groupById,
  raftGroupById,
  withGroup,
  withoutReplica,
} from "./state.ts";
import { firstTarget, nextTargets, retarget, sameNodes, withPreferredFirst } from "./targets.ts";

/** Creation tokens of removed groups that the fleet retains, to ignore late requests. */
const SPENT_TOKENS = 4096;

type Outcome = [FleetReply, FleetState];

/**
 * The state machine of group 1. Nodes open and delete replicas according to its state, and each
 * group's leader moves the membership to the target.
 *
 * - Group ids are never reused.
 * - A removed group's name stays reserved until its nodes have confirmed the deletion.
 * - Repeating a request has no further effect.
 * - Balancing changes at most one member per target.
 *
 * It must be deterministic across nodes and releases: no randomness, and times come from commands.
 * Refusal messages are replicated too, as cached session results.
 */
export const fleetModule: DataModule<
  FleetState,
  FleetCommand,
  FleetReply,
  FleetQuery,
  FleetAnswer
> = { init: emptyFleet, command: applyAndTrackRules, query: answerFleetQuery };

/** The commands whose effect depends on the placement rules. */
const PLACING_COMMANDS: readonly FleetCommand["type"][] = ["addGroup", "renewGroup", "balance"];

/**
 * Applies a command, and records the first time that the safe placement rules change a result.
 * The flag admitted nodes of 0.2.0 (format 5) until then, and is part of the checksummed state.
 */
function applyAndTrackRules(state: FleetState, command: FleetCommand): Outcome {
  const [reply, applied] = applyFleetCommand(state, command);
  const next = withoutEndedUpgrade(applied);
  const isTracked = PLACING_COMMANDS.includes(command.type) && !state.needsSafePlacement;
  if (!isTracked || !usesSafePlacement(state)) return [reply, next];
  const nodes = new Map([...state.nodes].map(([id, { placesSafely: _, ...node }]) => [id, node]));
  const [, legacy] = applyFleetCommand({ ...state, nodes }, command);
  const targetOf = (group?: FleetGroup) => `${group?.members}/${group?.learners}`;
  const differs = next.groups
    .changesSince(legacy.groups)
    .some(({ before, after }) => targetOf(before) !== targetOf(after));
  return [reply, differs ? { ...next, needsSafePlacement: true } : next];
}

/** The rollback period ends when the level is enabled, or a member is rolled back. */
function withoutEndedUpgrade(state: FleetState): FleetState {
  if (state.upgradedAt === undefined || isUpgradeUnfinalized(state)) return state;
  const { upgradedAt: _ended, ...rest } = state;
  return rest;
}

function applyFleetCommand(state: FleetState, command: FleetCommand): Outcome {
  switch (command.type) {
    case "foundCluster":
      return foundCluster(state, command.clusterId, command.founder);
    case "addGroup":
      return addGroup(state, command);
    case "removeGroup":
      return removeGroup(state, command);
    case "confirmRemoved":
      return confirmRemoved(state, command.group, command.node);
    case "confirmTargets":
      return [{ ok: true }, command.targets.reduce(withConfirmed, state)];
    case "confirmMembers":
      return [{ ok: true }, withConfirmed(state, command)];
    case "keepMembers":
      return keepMembers(state, command);
    case "preferLeader":
      return preferLeader(state, command);
    case "setGroupOptions":
      return setGroupOptions(state, command);
    case "renewGroup":
      return [{ ok: true }, renewGroup(state, command.group)];
    case "noteRewind":
      return [{ ok: true }, recordRewind(state, command.group, command.to, command.gap)];
    case "adoptStray":
      return [{ ok: true }, adoptOrphan(state, command.group, command.node)];
    case "enableTransactions":
      return enableTransactions(state);
    case "enableFeatureLevel":
      return enableFeatureLevel(state, command.level);
    case "noteUpgrade":
      if (!isUpgradeUnfinalized(state)) return refuseUnknownCommand(state);
      return [{ ok: true }, { upgradedAt: command.now, ...state }];
    case "balance":
      return balance(state, command.limit);
    case "beginRestorePoint":
    case "reportRestorePoint": {
      const restorePoints = applyRestorePointCommand(state.restorePoints, command);
      if (restorePoints === undefined) return [{ ok: true, holdsLock: false }, state];
      return [
        { ok: true, holdsLock: true },
        { ...state, restorePoints },
      ];
    }
    case "holdRestorePoints": {
      const { restorePoints: record } = state;
      return [
        { ok: true },
        record ? { ...state, restorePoints: withHeldGroups(record, command) } : state,
      ];
    }
    case "joinNode":
    case "leaveNode":
    case "bindModules":
    case "drainNode":
    case "markUnreachable":
    case "markReachable":
    case "endProbation":
    case "purgeNode":
    case "dropLostNodes":
      return applyNodeCommand(state, command);
    default:
      return refuseUnknownCommand(state);
  }
}

function refuseUnknownCommand(state: FleetState): Outcome {
  return refuse(state, "INVALID_OPTION", "not a command of the fleet");
}

/** The refusal is the one that 0.4.0 computed, so that its logs replay to the same replies. */
function enableFeatureLevel(state: FleetState, level: number): Outcome {
  if (nodesBlocking(state.nodes.values(), level).length > 0) return refuseUnknownCommand(state);
  if (level <= enabledFeatureLevel(state)) return [{ ok: true }, state];
  const raised = level > FIRST_FEATURE_LEVEL && { featureLevel: level };
  const implied = level <= LAST_LEVEL_WITH_TRANSACTIONS && { transactionsEnabled: true as const };
  return [{ ok: true }, { ...state, ...implied, ...raised }];
}

/** Transactions need the first level, which a higher level includes. */
function enableTransactions(state: FleetState): Outcome {
  if (enabledFeatureLevel(state) > LAST_LEVEL_WITH_TRANSACTIONS) {
    return [{ ok: true }, { ...state, transactionsEnabled: true }];
  }
  return enableFeatureLevel(state, FIRST_FEATURE_LEVEL);
}

function answerFleetQuery(state: FleetState, query: FleetQuery): FleetAnswer {
  switch (query.type) {
    case "nodes":
      return [...state.nodes.values()];
    case "groups":
      return state.groups.values();
    case "group":
      return state.groups.get(query.name) ?? null;
    case "transactionsEnabled":
      return state.transactionsEnabled === true;
    default:
      return fleetImage.pack(state);
  }
}

function refuse(
  state: FleetState,
  code: FleetErrorCode,
  message: string,
): [FleetError, FleetState] {
  return [{ ok: false, code, message }, state];
}

function foundCluster(state: FleetState, clusterId: string, founder: number): Outcome {
  if (state.clusterId !== null) return [{ ok: true, clusterId: state.clusterId }, state];
  const group: FleetGroup = {
    id: FLEET_GROUP,
    name: FLEET_NAME,
    system: true,
    replicas: SYSTEM_VOTERS_MAX,
    members: [founder],
    learners: [],
    leaving: [],
    version: 1,
    confirmed: 1,
    created: true,
    module: FLEET_NAME,
    settings: {},
    state: "active",
    token: FLEET_NAME,
  };
  return [{ ok: true, clusterId }, withGroup({ ...state, clusterId }, group)];
}

function addGroup(state: FleetState, command: AddGroup): Outcome {
  const { name, replicas, module, settings, token } = command;
  const named = state.groups.named(name);
  const added = named.find((it) => it.token === token && it.state === "active");
  if (added) return [{ ok: true, group: added.id, members: added.members }, state];
  // The groups that a shard has left may take long to disappear, and must not keep it from moving on.
  const isMove = named.some(({ id }) => id === command.replaces);
  const existing = isMove ? undefined : state.groups.get(name);
  if (existing?.state === "removing") {
    return refuse(state, "CLEANUP_ONGOING", `group ${name} is still being removed`);
  }
  if (existing) return refuse(state, "ALREADY_ADDED", `group ${name} exists already`);
  if (state.spentTokens.includes(token)) {
    return refuse(state, "NOT_FOUND", `group ${name} was added and removed by this request`);
  }
  if (!isCount(replicas)) return refuse(state, "INVALID_OPTION", INVALID_REPLICAS);
  const notBound = `no active node that can be reached has bound the module ${module}`;
  if (command.sharing !== undefined) {
    const placed = addSharedShard(state, command);
    if (placed === undefined) return refuse(state, "MODULE_NOT_BOUND", notBound);
    return [{ ok: true, group: placed.shard.id, members: placed.shard.members }, placed.state];
  }
  const id = state.nextGroup;
  const system = command.system === true;
  const target = firstTarget(state, {
    id,
    replicas,
    system,
    module,
    settings,
    ...pickOverrides(command),
  });
  if (target.members.length === 0) return refuse(state, "MODULE_NOT_BOUND", notBound);
  const group: FleetGroup = {
    id,
    name,
    system,
    replicas: system ? SYSTEM_VOTERS_MAX : replicas,
    ...pickOverrides(command),
    ...target,
    leaving: [],
    version: 1,
    confirmed: 0,
    created: false,
    module,
    settings,
    state: "active",
    token,
  };
  const next = withGroup({ ...state, nextGroup: id + 1 }, group);
  return [{ ok: true, group: id, members: group.members }, next];
}

function renewGroup(state: FleetState, id: number): FleetState {
  const former = groupById(state, id);
  if (former?.state !== "active" || !isInMemory(former)) return state;
  const next = state.nextGroup;
  const target = firstTarget(state, { ...former, id: next });
  if (target.members.length === 0) return state;
  const begun = { id: next, ...target, leaving: [], version: 1, confirmed: 0, created: false };
  const groups = state.groups.without(former).with({ ...former, ...begun });
  const renewed = { ...state, groups, nextGroup: next + 1 };
  const holders = [...former.members, ...former.learners, ...former.leaving];
  return holders.reduce(dropIfUnreferenced, renewed);
}

function removeGroup(state: FleetState, { name, token }: RemoveGroup): Outcome {
  const group =
    token === undefined
      ? state.groups.get(name)
      : state.groups.named(name).find((it) => it.token === token);
  if (!group) {
    // The matching `addGroup` may still be in flight. Spending its token makes it a no-op.
    const next = token === undefined ? state : spendToken(state, token);
    return refuse(next, "NOT_FOUND", `no group ${name}`);
  }
  if (group.state === "removing") return [{ ok: true, group: group.id }, state];
  if (group.system || isSharedGroup(group))
    return refuse(state, "NOT_FOUND", `group ${name} is not one to be removed`);
  const next =
    group.sharedGroup === undefined ? beginRemoval(state, group) : removeShard(state, group);
  return [{ ok: true, group: group.id }, spendToken(next, group.token)];
}

function removeShard(state: FleetState, shard: FleetGroup): FleetState {
  const next = withoutSharedShard(state, shard);
  const group = groupById(next, raftGroupOf(shard)) as FleetGroup;
  return group.shards?.length === 0 ? beginRemoval(next, group) : next;
}

function beginRemoval(state: FleetState, group: FleetGroup): FleetState {
  const holders = [...new Set([...group.members, ...group.learners, ...group.leaving])];
  // Purged nodes will never confirm the deletion.
  const gone = holders.filter((node) => state.nodes.get(node)?.purged === true);
  const members = holders.filter((node) => !gone.includes(node));
  const removing: FleetGroup = { ...group, state: "removing", members, learners: [], leaving: [] };
  const left =
    members.length > 0
      ? withGroup(state, removing)
      : { ...state, groups: state.groups.without(group) };
  return gone.reduce(dropIfUnreferenced, left);
}

function spendToken(state: FleetState, token: string): FleetState {
  if (state.spentTokens.includes(token)) return state;
  return { ...state, spentTokens: [...state.spentTokens, token].slice(-SPENT_TOKENS) };
}

function confirmRemoved(state: FleetState, id: number, node: number): Outcome {
  const group = groupById(state, id);
  if (group?.state !== "removing" || !group.members.includes(node)) return [{ ok: true }, state];
  return [{ ok: true }, dropIfUnreferenced(withoutReplica(state, id, node), node)];
}

/** Marks a target as reached. Stale confirmations are ignored. */
function withConfirmed(state: FleetState, target: ReachedTarget): FleetState {
  const { version, members } = target;
  const group = raftGroupById(state, target.group);
  const isCurrent = group?.state === "active" && group.version === version;
  if (!isCurrent || group.confirmed === version || !sameNodes(group.members, members)) return state;
  const confirmed = { ...group, confirmed: version, created: true, leaving: [] };
  let next = withGroup(state, confirmed);
  for (const node of group.leaving) next = dropIfUnreferenced(next, node);
  return next;
}

function keepMembers(state: FleetState, { group: id, version, members }: KeepMembers): Outcome {
  const group = raftGroupById(state, id);
  const isCurrent = group?.state === "active" && group.version === version;
  if (!isCurrent || group.confirmed === version || members.length === 0)
    return [{ ok: true }, state];
  const known = [...group.members, ...group.learners, ...group.leaving];
  if (sameNodes(group.members, members) || !members.every((node) => known.includes(node))) {
    return [{ ok: true }, state];
  }
  const ordered = known.filter((node) => members.includes(node));
  const rest = group.system ? [...group.learners, ...group.members] : [];
  const learners = rest.filter((node) => !members.includes(node));
  return [{ ok: true }, withGroup(state, retarget(group, { members: ordered, learners }))];
}

function preferLeader(state: FleetState, { name, node, spreads }: PreferLeader): Outcome {
  const named = state.groups.get(name);
  const group = named && raftGroupById(state, named.id);
  if (group?.state !== "active") return refuse(state, "NOT_FOUND", `there is no group ${name}`);
  const { members, learners, version, confirmed } = group;
  if (!members.includes(node)) {
    const message = `the node is no voter of group ${name}, so it cannot lead it`;
    return refuse(state, "INVALID_ARGUMENT", message);
  }
  const { spreadTo, ...chosen } = { ...group, preferred: node };
  const preferred: FleetGroup = spreads ? { ...chosen, spreadTo: node } : chosen;
  const isKnown = group.preferred === node && spreadTo === preferred.spreadTo;
  if (isKnown && members[0] === node) return [{ ok: true }, state];
  // During a membership change, leave the reordering to the next target.
  if (version !== confirmed || members[0] === node) {
    return [{ ok: true }, withGroup(state, preferred)];
  }
  const target = { members: withPreferredFirst(node, members), learners };
  return [{ ok: true }, withGroup(state, retarget(preferred, target))];
}

function setGroupOptions(state: FleetState, command: SetGroupOptions): Outcome {
  const { groups, replicas } = command;
  if (replicas !== undefined && !isCount(replicas)) {
    return refuse(state, "INVALID_OPTION", INVALID_REPLICAS);
  }
  // Balancing reaches the new replica count one step at a time.
  const options = { ...(replicas !== undefined && { replicas }), ...pickOverrides(command) };
  const ids = new Set(groups);
  let next = state;
  for (const id of ids) {
    const group = raftGroupById(next, id);
    if (group?.state !== "active" || group.system) continue;
    // A shard has to leave the others before it can have other options.
    if (group.shards?.some((shard) => !ids.has(shard.id))) continue;
    const changed = { ...group, ...options };
    // A group cannot switch between memory and disk.
    if (isInMemory(changed) === isInMemory(group)) next = withGroup(next, changed);
  }
  return [{ ok: true }, next];
}

const INVALID_REPLICAS = "replicas must be a positive integer";

function isCount(replicas: number): boolean {
  return Number.isInteger(replicas) && replicas >= 1;
}

function balance(state: FleetState, limit: number): Outcome {
  const changed = nextTargets(state, limit);
  if (changed.length === 0) return [{ ok: true, retargeted: 0 }, state];
  return [{ ok: true, retargeted: changed.length }, changed.reduce(withGroup, state)];
}
