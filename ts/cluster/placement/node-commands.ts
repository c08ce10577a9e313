/**
 * The fleet's node commands: join, leave, drain, purge, reachability and module binding.
 *
 * - A command about an earlier incarnation has no effect.
 * - A node is dropped only once no group references it, unless it is declared lost.
 * - A purged or leaving node receives no new replicas.
 */
import { isInMemory } from "../../base/durability.ts";
import { DEPARTED_NODES } from "../../base/limits.ts";
import type { FleetReply, JoiningNode, LeaveNode, NodeCommand, PurgeNode } from "./commands.ts";
import { enabledFeatureLevel, featureLevelOf } from "./feature-level.ts";
import { isNativeGroup, isPartOf } from "./group.ts";
import { dropLostNodes } from "./lost-nodes.ts";
import { isBeingFounded, isOnProbation, usesSafePlacement } from "./safety.ts";
import {
  type FleetNode,
  type FleetState,
  hasModule,
  withGroup,
  withNode,
  withoutReplica,
} from "./state.ts";
import { retarget } from "./targets.ts";

type Outcome = [FleetReply, FleetState];

const DONE: FleetReply = { ok: true };

/** Runs a command about a node. */
export function applyNodeCommand(state: FleetState, command: NodeCommand): Outcome {
  if (command.type === "joinNode") {
    const lost = state.lost.get(command.node.id);
    if (lost !== undefined) return refuseLostNode(state, lost);
    const { keepsShards, keepsInMemory } = command.node;
    const groups = state.groups.values();
    const isTooOld =
      (!keepsShards && groups.some(isNativeGroup)) ||
      (!keepsInMemory && groups.some(isInMemory)) ||
      featureLevelOf(command.node) < enabledFeatureLevel(state);
    if (isTooOld || wouldMisreadLog(state, command.node))
      return refuseOldRelease(state, command.node);
    return [DONE, joinNode(state, command.node, command.now)];
  }
  if (command.type === "dropLostNodes") return [DONE, dropLostNodes(state, command.nodes)];
  const node = state.nodes.get(command.node);
  switch (command.type) {
    case "leaveNode":
      return node ? [DONE, leaveNode(state, node, command)] : unknown(state, command.node);
    case "bindModules": {
      if (!node) return unknown(state, command.node);
      const modules = union(node.modules, command.modules);
      if (modules.length === node.modules.length) return [DONE, state];
      return [DONE, addToSystemGroups(withNode(state, { ...node, modules }), node.id)];
    }
    case "drainNode":
      return node ? drainNode(state, node, command.drained) : unknown(state, command.node);
    case "markUnreachable": {
      if (!node || node.unreachableSince !== null) return [DONE, state];
      return [DONE, withNode(state, { ...node, unreachableSince: command.since })];
    }
    case "markReachable":
      return [DONE, node ? markReachable(state, node, command.now) : state];
    case "endProbation": {
      if (!node || !isOnProbation(state, node.id)) return [DONE, state];
      const { onProbation: _ended, ...established } = node;
      return [DONE, withNode(state, established)];
    }
    case "purgeNode":
      return [DONE, node ? purgeNode(state, node, command) : state];
  }
}

function unknown(state: FleetState, node: number): Outcome {
  return [{ ok: false, code: "NOT_FOUND", message: `no node ${node}` }, state];
}

function refuseLostNode(state: FleetState, name: string): Outcome {
  const message =
    `${name} was given up for lost, and the cluster went on without what it holds: ` +
    "start it with an empty data directory, as a new node";
  return [{ ok: false, code: "CLUSTER_MISMATCH", message }, state];
}

/**
 * Whether a newcomer would compute other targets when it replays the fleet's log. A member cannot
 * be refused here: its own replica applies this command too, and would accept it.
 */
function wouldMisreadLog(state: FleetState, { id, placesSafely }: JoiningNode): boolean {
  if (placesSafely || state.nodes.has(id)) return false;
  return state.needsSafePlacement === true && usesSafePlacement(state);
}

function joinsOnProbation(state: FleetState, { id, probationPeriod }: JoiningNode): boolean {
  if (!probationPeriod || !usesSafePlacement(state)) return false;
  return state.nodes.has(id) ? isOnProbation(state, id) : !isBeingFounded(state);
}

function refuseOldRelease(state: FleetState, { name, version }: JoiningNode): Outcome {
  const message =
    `${name} has an older raft-kv (${version}), which cannot read what this cluster stores by now: ` +
    "give it the version that the other nodes have";
  return [{ ok: false, code: "CLUSTER_MISMATCH", message }, state];
}

function joinNode(state: FleetState, joining: JoiningNode, now: number): FleetState {
  const { id, incarnation } = joining;
  const known = state.nodes.get(id);
  // Ignore a delayed duplicate that a restart or a departure has superseded.
  if (known && incarnation < known.incarnation) return state;
  if (known?.state === "leaving" && !known.purged && incarnation === known.incarnation) {
    return state;
  }
  if (incarnation <= (state.departed.get(id) ?? 0)) return state;
  const repeated = known?.state === "active" && known.incarnation === incarnation;
  const node: FleetNode = {
    ...joining,
    modules: repeated ? union(known.modules, joining.modules) : [...joining.modules],
    state: "active",
    purged: false,
    since: repeated ? known.since : now,
    unreachableSince: repeated ? known.unreachableSince : null,
    // A restart ends a drain.
    ...(repeated && known.drained ? { drained: true } : {}),
    ...(joinsOnProbation(state, joining) && { onProbation: true }),
  };
  return addToSystemGroups(withNode(state, node), id);
}

function drainNode(state: FleetState, node: FleetNode, drained: boolean): Outcome {
  if ((node.drained ?? false) === drained) return [DONE, state];
  const { drained: _before, ...rest } = node;
  if (!drained) return [DONE, withNode(state, rest)];
  const others = [...state.nodes.values()].some(
    (other) => other.id !== node.id && other.state === "active" && !other.drained,
  );
  if (others) return [DONE, withNode(state, { ...rest, drained })];
  const message = `no other active node could take over what ${node.name} holds`;
  return [{ ok: false, code: "INVALID_ARGUMENT", message }, state];
}

/** Adds a node to the system groups as a learner immediately, because it needs their state. */
function addToSystemGroups(state: FleetState, id: number): FleetState {
  const node = state.nodes.get(id);
  if (node?.state !== "active") return state;
  let next = state;
  for (const group of state.groups.values()) {
    const { members, learners } = group;
    if (!group.system || group.state !== "active" || !hasModule(node, group.module)) continue;
    if (members.includes(id) || learners.includes(id)) continue;
    next = withGroup(next, retarget(group, { members, learners: [...learners, id] }));
  }
  return next;
}

function leaveNode(state: FleetState, node: FleetNode, command: LeaveNode): FleetState {
  if (command.incarnation !== undefined && command.incarnation < node.incarnation) return state;
  const { id } = node;
  if (node.state === "leaving") {
    // A purged node that asks to leave must not be reactivated when it becomes reachable.
    const wanted = node.purged ? withNode(state, { ...node, purged: false }) : state;
    return dropIfUnreferenced(wanted, id);
  }
  return dropIfUnreferenced(withNode(state, { ...node, state: "leaving", since: command.now }), id);
}

function markReachable(state: FleetState, node: FleetNode, now: number): FleetState {
  if (node.unreachableSince === null) return state;
  const reachable = { ...node, unreachableSince: null };
  if (!node.purged) return withNode(state, reachable);
  const back = { ...reachable, state: "active", purged: false, since: now } as const;
  return addToSystemGroups(withNode(state, back), node.id);
}

function purgeNode(state: FleetState, node: FleetNode, { window, now }: PurgeNode): FleetState {
  const { id, unreachableSince } = node;
  if (node.purged || unreachableSince === null || now - unreachableSince < window) return state;
  const since = node.state === "leaving" ? node.since : now;
  let next = withNode(state, { ...node, state: "leaving", purged: true, since });
  // A purged node will never confirm the deletion of its replicas.
  for (const group of state.groups.raftGroups()) {
    if (group.state === "removing") next = withoutReplica(next, group.id, id);
  }
  return dropIfUnreferenced(next, id);
}

/** Drops a leaving node once no group references it. */
export function dropIfUnreferenced(state: FleetState, id: number): FleetState {
  const node = state.nodes.get(id);
  if (node?.state !== "leaving") return state;
  for (const group of state.groups.raftGroups()) {
    if (isPartOf(group, id)) return state;
  }
  const nodes = new Map(state.nodes);
  nodes.delete(id);
  // A purged node may still be running, and may rejoin with the same incarnation.
  const departed = node.purged ? state.departed : withDeparted(state.departed, node);
  return { ...state, nodes, departed };
}

function withDeparted(
  departed: FleetState["departed"],
  { id, incarnation }: FleetNode,
): FleetState["departed"] {
  const known = [...departed].filter(([node]) => node !== id);
  return new Map([...known, [id, incarnation] as const].slice(-DEPARTED_NODES));
}

function union(known: readonly string[], added: readonly string[]): string[] {
  return [...new Set([...known, ...added])];
}
