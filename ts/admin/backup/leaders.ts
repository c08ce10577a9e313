/** Finds the leaders that a backup reads from, and describes their scans. */

import { groupOf, isSavedGroup } from "../../backup/group-names.ts";
import type { OpenedRange } from "../../backup/ports.ts";
import { RaftKVError } from "../../base/errors.ts";
import { CONVERTING_GROUP, conversionError } from "../../calls/call.ts";
import { keyspaceOfShardName, shardName } from "../../cluster/directory/state.ts";
import { isApplicationGroup } from "../../cluster/placement/group.ts";
import { groupById, holdersOf } from "../../cluster/placement/state.ts";
import { SnapshotCoordinator } from "../../cluster/snapshots/coordinator.ts";
import type { OpenedScan } from "../../cluster/snapshots/shard-scan.ts";
import type { AdminPorts } from "../ports.ts";
import { findRegistered } from "./groups.ts";

/**
 * Returns a shard's leader, or 0 if there is none. `ports.leader` omits leaders that lack the code,
 * so this also queries the replicas.
 *
 * @throws `SHARD_TRANSITION_TIMEOUT` for a legacy shard.
 */
export async function leaderOf(
  ports: AdminPorts,
  { name, group }: { readonly name: string; readonly group: number },
): Promise<number> {
  if (group === CONVERTING_GROUP)
    throw conversionError({ keyspace: `${keyspaceOfShardName(name)}` });
  // A recovered fleet may have reused the group ID.
  if (groupById(ports.fleet(), group)?.name !== name) return 0;
  const leader = await ports.leader(group);
  if (leader !== 0) return leader;
  const holders = holdersOf(ports.fleet(), group).filter((node) => !ports.unreachable().has(node));
  return (await ports.reports.quorumsOf(holders, [group])).get(group)?.leader ?? 0;
}

/** After a recovery, the directory may predate a split. Returns the shard that it then lacks at a hash. */
export function splitOffAt(
  ports: AdminPorts,
  keyspace: string,
  hash: number,
  listed: { readonly group: number },
): { name: string; group: number } | undefined {
  const { groups, lost } = ports.fleet();
  const found = groups.get(shardName(keyspace, hash));
  if (found === undefined || found.id === listed.group || lost.size === 0) return undefined;
  return { name: found.name, group: found.id };
}

/** Connects a coordinator to the node. `work` names its purpose in errors. */
export function coordinatorOf(ports: AdminPorts, work: "backup" | "snapshot"): SnapshotCoordinator {
  return new SnapshotCoordinator({
    participant: ports.snapshots,
    fleet: () => ports.fleet(),
    isReachable: (node) => !ports.unreachable().has(node),
    nameOf: (node) => ports.nameOf(node),
    entryOf: (keyspace) => {
      ports.checkFollows();
      return findRegistered(ports, keyspace, work);
    },
    leaderOf: (shard) => leaderOf(ports, shard),
    isQueryable: (keyspace) => !isSavedGroup(keyspace) && ports.isBound(keyspace),
  });
}

/** Describes a node's scan, under an ID that is unique in the cluster. */
export function toOpenedRange(
  ports: AdminPorts,
  node: number,
  shard: string,
  scan: OpenedScan,
): OpenedRange {
  const at = new Date(scan.at).toISOString();
  const { changes: version, ...range } = scan;
  const group = ports.fleet().groups.get(shard);
  const isGroup = group !== undefined && isApplicationGroup(group);
  const number = isGroup
    ? group.id
    : ports.directory().keyspaces.get(`${keyspaceOfShardName(shard)}`)?.number;
  const position = number !== undefined && {
    position: { history: historyOf(ports, { number }), version },
  };
  return {
    ...range,
    reading: `${node}:${scan.reading}`,
    at,
    node: ports.nameOf(node),
    shard,
    ...position,
  };
}

/** Identifies the registration of a keyspace or group, within which versions can be compared. */
export function historyOf(ports: AdminPorts, { number }: { readonly number: number }): string {
  return `${ports.fleet().clusterId}/${number}`;
}

/** Splits the ID of an `OpenedRange`. @throws `INVALID_ARGUMENT` */
export function parseScanId(reading: string): [node: number, number: number] {
  const [node, number] = reading.split(":").map(Number);
  if (!Number.isSafeInteger(node) || !Number.isSafeInteger(number)) {
    throw new RaftKVError("INVALID_ARGUMENT", `${JSON.stringify(reading)} is not a valid scan ID`);
  }
  return [node as number, number as number];
}

/** The error for a keyspace that cannot be read without its module. */
export function noCode(name: string): RaftKVError {
  if (isSavedGroup(name)) {
    const group = groupOf(name);
    const message = `no node has the module of the consensus group ${group}: bind it, remove the group, or back up the keyspaces by name`;
    return new RaftKVError("NO_LEADER", message, { group, outcome: "not applied" });
  }
  const message = `no node has opened the keyspace ${name}: open it, deregister it, or back up the other keyspaces by name`;
  return new RaftKVError("NO_LEADER", message, { keyspace: name, outcome: "not applied" });
}
