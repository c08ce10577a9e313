/** Lookup, creation and calls of the consensus groups that applications add. */

import { randomUUID } from "node:crypto";
import { isInMemory } from "../../base/durability.ts";
import { RaftKVError } from "../../base/errors.ts";
import { Deadline } from "../../base/flow/deadline.ts";
import { repeatUntil } from "../../base/flow/retry.ts";
import type { GroupOverrides } from "../../base/group-overrides.ts";
import { ARRIVAL_MS_MAX, HASH_END, JOIN_RETRY_MS } from "../../base/limits.ts";
import { shareable } from "../../base/redaction.ts";
import { afterEffect, asError, type CallSettings, withOutcome } from "../../calls/call.ts";
import {
  rejoinTimeoutError,
  retryUntilRejoined,
} from "../../cluster/membership/announce-modules.ts";
import type { AddGroup } from "../../cluster/placement/commands.ts";
import { type FleetGroup, groupModule, isApplicationGroup } from "../../cluster/placement/group.ts";
import { isDrainedWithoutSuccessor, isRemoved } from "../../cluster/placement/state.ts";
import { lastingShortage } from "../../cluster/placement/voter-needs.ts";
import { checkGroupName } from "../../config/options/checks.ts";
import type { Result } from "../../replica/machine/machine.ts";
import type { Core } from "../core/core.ts";

/** The error for an unknown group name. */
export function notFound(name: string): RaftKVError {
  const message = `there is no consensus group ${name}; add it first`;
  return new RaftKVError("NOT_FOUND", message, { group: name });
}

/** Looks up an application's group. @throws `NOT_FOUND`, `INVALID_ARGUMENT` */
export function findGroup(core: Core, name: string): FleetGroup {
  checkGroupName(name);
  const group = core.group(name);
  if (group === undefined) throw notFound(name);
  if (isApplicationGroup(group)) return group;
  const message = `the group ${name} is a shard; it belongs to its keyspace`;
  throw new RaftKVError("NOT_FOUND", message, { group: name });
}

/**
 * A drained node does not host a group that others could, so it waits briefly for one of them to
 * bind the module.
 *
 * @throws `MODULE_NOT_BOUND`
 */
async function requireCodeOnSuccessor(core: Core, name: string): Promise<void> {
  const isPlaceable = () => {
    core.checkOpen();
    const lacksCode = isDrainedWithoutSuccessor(core.fleet, core.nodeId, groupModule(name));
    return !lacksCode || core.group(name) !== undefined;
  };
  if (await repeatUntil(new Deadline(ARRIVAL_MS_MAX), JOIN_RETRY_MS, isPlaceable)) return;
  const message = `this node is drained, and no other has the code of ${name}: bind it there first`;
  throw new RaftKVError("MODULE_NOT_BOUND", message, { group: name, outcome: "not applied" });
}

/**
 * Adds a group whose module is bound, and waits until it can be called from this node.
 *
 * @throws The fleet's refusal, `NO_LEADER` or `TIMEOUT`.
 */
export async function addApplicationGroup(
  core: Core,
  name: string,
  replicas: number,
  overrides: GroupOverrides,
): Promise<void> {
  const passes = isInMemory(overrides) ? { passes: true } : {};
  await requireCodeOnSuccessor(core, name);
  await addToFleet(core, {
    type: "addGroup",
    name,
    replicas,
    ...overrides,
    module: groupModule(name),
    settings: { kept: { keyspace: name, start: 0, end: HASH_END, ...passes } },
    token: randomUUID(),
  });
  const added = core.group(name);
  if (added !== undefined) await core.groups.ready(added).catch(afterEffect);
}

/**
 * Retries while the fleet considers this node unreachable and ignores its modules, as it briefly
 * does after a process stall.
 */
async function addToFleet(core: Core, command: AddGroup): Promise<void> {
  const isAdded = await retryUntilRejoined(async () => {
    const reply = await core.fleetRequest(command);
    if (reply.ok) return true;
    if (reply.code === "MODULE_NOT_BOUND" && !takesNoGroups(core)) return false;
    throw new RaftKVError(reply.code, reply.message, { outcome: "not applied" });
  });
  if (!isAdded) throw withOutcome(rejoinTimeoutError(), "not applied");
}

function takesNoGroups({ fleet, nodeId, cluster }: Core): boolean {
  const node = fleet.nodes.get(nodeId);
  return node?.state === "active" ? node.drained === true : cluster.isLeaving;
}

/** Sends a command to a group, translating the client's shard errors into group errors. */
export function commandGroup(
  core: Core,
  group: FleetGroup,
  arg: unknown,
  call: CallSettings,
): Promise<unknown> {
  core.client.metrics.commands++;
  const shortage = lastingShortage(core.fleet, group);
  if (shortage !== undefined) {
    const details = { group: group.name, outcome: "not applied" } as const;
    return Promise.reject(shareable(new RaftKVError("NO_LEADER", shortage, details)));
  }
  return core.command(group.id, arg, call).catch((error: unknown) => {
    if (!(error instanceof RaftKVError)) throw error;
    if (error.code === "NO_SUCH_SHARD") throw groupGoneError(core, group, error.outcome);
    const isAlone = error.code === "NO_LEADER" && !core.reads.isElsewhere(group.id);
    const failure = isAlone ? core.groups.failures.get(group.id) : undefined;
    throw failure === undefined ? error : withOutcome(asError(failure), error.outcome ?? "unknown");
  });
}

/** Queries a group, retrying until the call times out or the group is removed. */
export function readGroup(
  core: Core,
  group: FleetGroup,
  request: Uint8Array,
  call: CallSettings,
): Promise<Result> {
  const { id, name } = group;
  return core.reads.read(id, request, call, { group: name }, () => {
    if (isRemoved(core.fleet, id)) throw groupGoneError(core, group);
  });
}

function groupGoneError(
  core: Core,
  { id, name, token }: FleetGroup,
  outcome: RaftKVError["outcome"] = "not applied",
): RaftKVError {
  const now = core.group(name);
  if (now?.token === token && now.id !== id) {
    const message = `all nodes that held ${name} in memory have stopped, so it was reset; retry the call`;
    return new RaftKVError("NO_LEADER", message, { group: name, outcome });
  }
  const message = `the consensus group ${name} was removed during the call`;
  return new RaftKVError("NOT_FOUND", message, { group: name, outcome });
}
