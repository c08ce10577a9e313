/** Finds the leaders that a backup reads from, and describes their scans. */

import { RaftKVError } from "../../base/errors.ts";
import { CONVERTING_GROUP, conversionError } from "../../calls/call.ts";
import { keyspaceOfShardName } from "../../cluster/directory/state.ts";
import { groupById, holdersOf } from "../../cluster/placement/state.ts";
import type { OpenedRange } from "../backup-file/ports.ts";
import type { AdminPorts } from "../ports.ts";
import type { OpenedScan } from "./scans.ts";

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

/** Describes a node's scan, under an ID that is unique in the cluster. */
export function toOpenedRange(
  ports: AdminPorts,
  node: number,
  shard: string,
  scan: OpenedScan,
): OpenedRange {
  const at = new Date(scan.at).toISOString();
  return { ...scan, reading: `${node}:${scan.reading}`, at, node: ports.nameOf(node), shard };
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
  const message = `no node has opened the keyspace ${name}: open it, deregister it, or back up the other keyspaces by name`;
  return new RaftKVError("NO_LEADER", message, { keyspace: name, outcome: "not applied" });
}
