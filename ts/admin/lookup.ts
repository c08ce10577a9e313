/** Resolves names given by an operator, and suggests corrections for unknown ones. */

import type { Registration } from "../backup/ports.ts";
import { type ErrorCode, RaftKVError } from "../base/errors.ts";
import { within } from "../base/flow/deadline.ts";
import { ADMIN_CALL_MS } from "../base/limits.ts";
import { nearestName } from "../base/suggestions.ts";
import { emptyReport } from "../cluster/directory/commands.ts";
import {
  type DirectoryShard,
  type KeyspaceEntry,
  keyspaceOfShardName,
} from "../cluster/directory/state.ts";
import type { FleetGroup } from "../cluster/placement/group.ts";
import { SHARED_NAME } from "../cluster/placement/sharing.ts";
import type { FleetNode } from "../cluster/placement/state.ts";
import { shortName } from "./format.ts";
import type { AdminPorts } from "./ports.ts";

/**
 * Like `find(ports, name)`, but also finds a name that another node has just created: after a miss,
 * it updates the local metadata and looks again. Without a quorum, the miss is final.
 */
export async function findLatest<T>(
  find: (ports: AdminPorts, name: string) => T,
  ports: AdminPorts,
  name: string,
): Promise<T> {
  try {
    return find(ports, name);
  } catch (error) {
    if (!(error instanceof RaftKVError) || error.code === "NOT_ACTIVE") throw error;
    // A no-op command completes once the local replica has applied all earlier entries.
    const barrier: Promise<unknown> =
      error.code === "NOT_FOUND"
        ? ports.fleetCommand({ type: "confirmTargets", targets: [] })
        : ports.directoryCommand(emptyReport(Date.now()));
    await within(barrier, ADMIN_CALL_MS, undefined).catch(() => undefined);
    return find(ports, name);
  }
}

/** Finds a node by name or advertised address. @throws `NOT_FOUND` */
export function findNode(ports: AdminPorts, name: string): FleetNode {
  const nodes = [...ports.fleet().nodes.values()];
  const named = nodes.filter((node) =>
    [node.name, node.address, shortName(node.name)].includes(name),
  );
  // A node that lost its data directory rejoins with a new ID at the same address.
  const unreachable = ports.unreachable();
  const found = named.find((node) => !unreachable.has(node.id)) ?? named[0];
  if (found !== undefined) return found;
  const names = nodes.map((node) => node.name);
  throw notFound("NOT_FOUND", "node", name, names);
}

/** The fleet's record of a name. A shard that moves has several, of which the directory lists one. */
export function currentRecord(ports: AdminPorts, name: string): FleetGroup | undefined {
  const { groups } = ports.fleet();
  const named = groups.named(name);
  if (named.length < 2 || !ports.hasDirectory) return groups.get(name);
  const keyspace = ports.directory().keyspaces.get(keyspaceOfShardName(name) ?? "");
  const listed = keyspace?.shards.find((shard) => shard.name === name)?.group;
  return named.find(({ id, state }) => id === listed && state === "active") ?? groups.get(name);
}

/** The current record of every shard and consensus group. */
export function currentRecords(ports: AdminPorts): FleetGroup[] {
  const { groups } = ports.fleet();
  return groups.values().filter((group) => currentRecord(ports, group.name) === group);
}

/** Finds an active group or shard. @throws `NOT_FOUND` */
export function findGroup(ports: AdminPorts, name: string): FleetGroup {
  const { groups } = ports.fleet();
  // Tables show a shared group by its number alone.
  const group = currentRecord(ports, name) ?? groups.get(`${SHARED_NAME}.${name}`);
  if (group?.state === "active") return group;
  throw notFound(
    "NOT_FOUND",
    "consensus group",
    name,
    groups.all().map((known) => known.name),
  );
}

/** @throws `NO_SUCH_KEYSPACE`, `NOT_ACTIVE` */
export function findKeyspace(ports: AdminPorts, name: string): KeyspaceEntry {
  const { keyspaces } = ports.directory();
  const keyspace = keyspaces.get(name);
  if (keyspace !== undefined) return keyspace;
  ports.checkInitialized();
  throw notFound("NO_SUCH_KEYSPACE", "keyspace", name, [...keyspaces.keys()]);
}

/** Uses a keyspace, even one that another node has just created. @throws As `findKeyspace` */
export function withKeyspace<T>(
  ports: AdminPorts,
  name: string,
  use: (keyspace: KeyspaceEntry) => T | Promise<T>,
): Promise<T> {
  return ports.afterLookup(name, () => use(findKeyspace(ports, name)));
}

/** Finds a keyspace, if it is still the same registration. @throws As `findKeyspace` */
export function findSameKeyspace(
  ports: AdminPorts,
  { name, number }: Registration,
  work: "backup" | "snapshot" | "restore" | "split" | "merge",
): KeyspaceEntry {
  if (number === undefined) return findKeyspace(ports, name);
  const keyspace = ports.directory().keyspaces.get(name);
  if (keyspace?.number === number) return keyspace;
  const since = keyspace === undefined ? "" : " and then registered again";
  const message = `the keyspace ${name} was removed during the ${work}${since}`;
  throw new RaftKVError("NO_SUCH_KEYSPACE", message, { keyspace: name });
}

/** @throws `NO_SUCH_SHARD`, `NOT_ACTIVE` */
export function findShard(ports: AdminPorts, name: string): DirectoryShard {
  const shards = [...ports.directory().keyspaces.values()].flatMap((keyspace) => keyspace.shards);
  const shard = shards.find((known) => known.name === name);
  if (shard !== undefined) return shard;
  ports.checkInitialized();
  const names = shards.map((known) => known.name);
  throw notFound("NO_SUCH_SHARD", "shard", name, names);
}

function notFound(code: ErrorCode, what: string, name: string, known: string[]): RaftKVError {
  const near = nearestName(name, known);
  const hint = near === null ? "" : ` Did you mean ${near}?`;
  return new RaftKVError(code, `There is no ${what} ${name}.${hint}`, { outcome: "not applied" });
}
