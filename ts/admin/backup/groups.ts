/** Presents the application's consensus groups to backups and restores as keyspaces. */

import { groupOf, isSavedGroup, savedNameOf } from "../../backup/group-names.ts";
import type {
  KeyspaceDescription,
  Registration,
  SourceKeyspace,
  TargetKeyspace,
} from "../../backup/ports.ts";
import type { Omission } from "../../backup/types.ts";
import { RaftKVError } from "../../base/errors.ts";
import { checkOverrides, pickOverrides } from "../../base/group-overrides.ts";
import { HASH_END } from "../../base/limits.ts";
import { AUTOMATIC_POLICY } from "../../base/policy.ts";
import { emptyReport } from "../../cluster/directory/commands.ts";
import type { KeyspaceEntry } from "../../cluster/directory/state.ts";
import {
  type FleetGroup,
  isApplicationGroup,
  isNativeGroup,
} from "../../cluster/placement/group.ts";
import { findSameKeyspace } from "../lookup.ts";
import type { AdminPorts } from "../ports.ts";

/** Brings the local copy of the fleet up to date, with a command that changes nothing. */
export function syncFleet(ports: AdminPorts): Promise<void> {
  return ports.fleetCommand({ type: "confirmTargets", targets: [] });
}

/** The same for the directory. */
export async function syncDirectory(ports: AdminPorts): Promise<void> {
  await ports.directoryCommand(emptyReport(Date.now()));
}

/** The groups that a backup can hold, and the others. */
export function describeGroups(ports: AdminPorts): {
  groups: SourceKeyspace[];
  omitted: Omission[];
} {
  const groups: SourceKeyspace[] = [];
  const omitted: Omission[] = [];
  const all = ports.fleet().groups.values().filter(isCurrent);
  for (const group of all.sort((a, b) => (a.name < b.name ? -1 : 1))) {
    const { id: number, replicas } = group;
    const name = savedNameOf(group.name);
    const shards = [{ name: group.name, start: 0, end: HASH_END }];
    if (!isNativeGroup(group))
      omitted.push({ name, reason: "raft-kv 0.1.0 added it. Query and save its state yourself" });
    else groups.push({ name, number, policy: {}, replicas, ...pickOverrides(group), shards });
  }
  return { groups, omitted };
}

/**
 * Finds a keyspace, or a group under its name in a backup, if it is still the same registration.
 *
 * @throws `NO_SUCH_KEYSPACE`, `NOT_FOUND`, `NOT_ACTIVE`
 */
export function findRegistered(
  ports: AdminPorts,
  saved: Registration,
  work: "backup" | "snapshot" | "restore",
): KeyspaceEntry {
  return (isSavedGroup(saved.name) ? groupAsKeyspace : findSameKeyspace)(ports, saved, work);
}

/** A group as a keyspace with one shard. Its number is the group's ID. @throws `NOT_FOUND` */
function groupAsKeyspace(
  ports: AdminPorts,
  { name, number }: Registration,
  work: string,
): KeyspaceEntry {
  const group = findGroup(ports, name);
  if (group === undefined || group.id !== (number ?? group.id)) {
    const message = `the consensus group ${groupOf(name)} does not exist, or was removed during the ${work}`;
    throw new RaftKVError("NOT_FOUND", message, { group: groupOf(name) });
  }
  const { id, token, replicas } = group;
  const unchanging = { changedAt: 0, changedBy: null, lock: null, statistics: null };
  const shard = { name: group.name, start: 0, end: HASH_END, group: id, token, ...unchanging };
  const settings = { replicas, isKept: true };
  return { name, number: id, policy: AUTOMATIC_POLICY, settings, token, shards: [shard] };
}

/**
 * Checks that groups can be restored, and returns those that exist. Changes nothing.
 *
 * @throws `MODULE_NOT_BOUND`, `RESTORE_CONFLICT`
 */
export async function inspectGroups(
  ports: AdminPorts,
  wanted: readonly KeyspaceDescription[],
): Promise<TargetKeyspace[]> {
  if (wanted.length === 0) return [];
  await syncFleet(ports);
  return wanted.flatMap((saved) => {
    const { name } = saved;
    const details = { group: groupOf(name), outcome: "not applied" } as const;
    checkOverrides(saved);
    if (!ports.isBound(name)) {
      const message = `no node has the module of the consensus group ${details.group}: start the application that calls bindGroupModule or addConsensusGroup with it, or restore only the keyspaces`;
      throw new RaftKVError("MODULE_NOT_BOUND", message, details);
    }
    const group = findGroup(ports, name);
    if (group === undefined) return [];
    if (isNativeGroup(group)) return [{ name, number: group.id, needsCheck: true, canHold: true }];
    const message = `raft-kv 0.1.0 added the consensus group ${group.name}, so its state cannot be replaced: remove the group, bind its module, and restore again`;
    throw new RaftKVError("RESTORE_CONFLICT", message, details);
  });
}

/** Adds the groups that are missing, with their saved settings, and returns all. */
export async function addGroups(
  ports: AdminPorts,
  wanted: readonly KeyspaceDescription[],
): Promise<TargetKeyspace[]> {
  await inspectGroups(ports, wanted);
  for (const saved of wanted) {
    if (findGroup(ports, saved.name) !== undefined) continue;
    await ports.addGroup(groupOf(saved.name), saved).catch((error: unknown) => {
      // The application may be starting at the same time.
      if (!(error instanceof RaftKVError) || error.code !== "ALREADY_ADDED") throw error;
      if (findGroup(ports, saved.name) === undefined) throw error;
    });
  }
  return inspectGroups(ports, wanted);
}

/** Pauses or resumes the restore points of a cluster that writes them, for these groups' restore. */
export async function holdPoints(
  ports: AdminPorts,
  groups: readonly number[],
  isHeld: boolean,
): Promise<void> {
  if (groups.length === 0 || ports.fleet().restorePoints === undefined) return;
  await ports.fleetCommand({ type: "holdRestorePoints", groups, isHeld });
}

function findGroup(ports: AdminPorts, savedName: string): FleetGroup | undefined {
  const group = ports.fleet().groups.get(groupOf(savedName));
  return group !== undefined && isCurrent(group) ? group : undefined;
}

function isCurrent(group: FleetGroup): boolean {
  return group.state === "active" && isApplicationGroup(group);
}
