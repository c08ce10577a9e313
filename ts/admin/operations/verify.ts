/** On-demand replica comparison. */
import { RaftKVError } from "../../base/errors.ts";
import { VERIFY_CONCURRENCY } from "../../base/limits.ts";
import type { FleetGroup } from "../../cluster/placement/group.ts";
import { isRemoved } from "../../cluster/placement/state.ts";
import { currentRecord, currentRecords, findGroup, findLatest } from "../lookup.ts";
import type { AdminPorts } from "../ports.ts";
import { membershipsOf } from "../reports/members.ts";
import { DAMAGED } from "../reports/reports.ts";
import { shardsOf } from "../sharing.ts";
import type { GroupChecksums, ReplicaChecksum, VerifyView } from "../types.ts";

/** Attempts per group, since a concurrent check can cancel this one. */
const ATTEMPTS = 3;

/**
 * Compares the replicas of one shard or group, or of all. A log entry makes every replica checksum its state
 * at the same index. System groups are skipped because they run no application code.
 *
 * @throws `NOT_FOUND`, `INVALID_ARGUMENT`
 */
export async function verify(ports: AdminPorts, name?: string): Promise<VerifyView> {
  const wanted = name === undefined ? undefined : await named(ports, name);
  const left = wanted === undefined ? comparable(ports) : shardsOf(ports.fleet(), wanted);
  const groups: GroupChecksums[] = [];
  const work = async () => {
    for (let group = left.shift(); group !== undefined; group = left.shift()) {
      const checksums = await checksumsOf(ports, group);
      const isGone = checksums.result === "incomplete" && isRemoved(ports.fleet(), group.id);
      // A shard that has moved in the meantime is compared in its new group. A merged one is skipped.
      const successor = isGone ? currentRecord(ports, group.name) : undefined;
      if (successor?.state === "active") left.push(successor);
      else if (!isGone || name === group.name) groups.push(checksums);
    }
  };
  await Promise.all(Array.from({ length: VERIFY_CONCURRENCY }, work));
  groups.sort((a, b) => a.group.localeCompare(b.group, "en", { numeric: true }));
  return { verified: groups.every(({ result }) => result === "equal"), groups };
}

function comparable(ports: AdminPorts): FleetGroup[] {
  return currentRecords(ports).filter(
    ({ state, system, created }) => state === "active" && !system && created,
  );
}

async function named(ports: AdminPorts, name: string): Promise<FleetGroup> {
  const group = await findLatest(findGroup, ports, name);
  if (!group.system) return group;
  const message = `${name} is a system group and runs no application code: there is nothing to compare`;
  throw new RaftKVError("INVALID_ARGUMENT", message, { group: name });
}

async function checksumsOf(ports: AdminPorts, group: FleetGroup): Promise<GroupChecksums> {
  for (let attempts = 1; ; attempts++) {
    const { wasEnded, ...checksums } = await attempt(ports, group);
    if (checksums.result !== "incomplete" || !wasEnded || attempts === ATTEMPTS) return checksums;
  }
}

async function attempt(ports: AdminPorts, group: FleetGroup) {
  const { id, name } = group;
  const nodes = [...group.members, ...group.leaving];
  const members = (await membershipsOf(ports.reports, [group], nodes)).get(id)?.voters ?? [];
  const index = await ports.beginChecksums(id).catch(() => null);
  const found =
    index === null ? new Map() : await ports.reports.checksums(members, { group: id, index });
  const replicas = members.map((node): ReplicaChecksum => {
    const replica = { node: ports.nameOf(node), checksum: found.get(node) ?? null };
    return replica.checksum === DAMAGED ? { ...replica, checksum: null, damaged: true } : replica;
  });
  const known = new Set(replicas.flatMap(({ checksum }) => checksum ?? []));
  const complete = replicas.every(({ checksum }) => checksum !== null);
  const differ = known.size > 1 || replicas.some(({ damaged }) => damaged);
  const result: GroupChecksums["result"] = differ ? "different" : complete ? "equal" : "incomplete";
  // Retry only cancelled checks (`null`), not timeouts.
  const wasEnded = [...found.values()].includes(null);
  return { group: name, index, replicas, result, wasEnded };
}
