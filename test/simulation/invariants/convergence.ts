/**
 * An idle cluster converges: no workflows or orphan groups remain, and shards have their keyspace's
 * options and replica count (docs/internals/cluster.md).
 */
import { type DirectoryState, needsMigration } from "../../../ts/cluster/directory/state.ts";
import {
  FLEET_GROUP,
  type FleetState,
  groupById,
  isBoundAnywhere,
} from "../../../ts/cluster/placement/state.ts";
import { mayShare } from "../../../ts/cluster/planner/departures.ts";
import type { World } from "../world.ts";

/** Describes the first thing that has not converged, if any. */
export function findConvergenceProblem(
  world: World,
  fleet: FleetState,
  directory: DirectoryState,
): string | undefined {
  const [workflow] = directory.workflows.values();
  if (workflow !== undefined) return `a workflow is left: ${JSON.stringify(workflow)}`;
  const shards = new Set<number>();
  for (const keyspace of directory.keyspaces.values()) {
    const { settings } = keyspace;
    for (const shard of keyspace.shards) {
      const { name, group: id } = shard;
      shards.add(id);
      const group = groupById(fleet, id);
      if (group?.state !== "active") return `${name} has no group`;
      // A move is delayed for minutes after an aborted attempt, or by a timestamp in the future.
      const isAhead = world.running.some(
        ({ owner }) => shard.changedAt > world.time.wallTime(owner),
      );
      const isDelayed = shard.changedBy === "attempt" || isAhead;
      const isShared = group.sharedGroup !== undefined;
      if ((isShared || needsMigration(keyspace, shard)) && isDelayed) continue;
      // Only a leader with the module can open the shard's new group.
      if (isShared && !isBoundAnywhere(fleet, group.module)) continue;
      if (isShared && !mayShare(keyspace)) return `${name} still shares a group`;
      const options = ["replicas", "durability", "electionTimeout"] as const;
      const other = options.find((option) => group[option] !== settings[option]);
      if (other !== undefined) return `${name} has another ${other} than its keyspace`;
    }
  }
  const usable = [...fleet.nodes.values()].filter(({ drained }) => !drained).length;
  for (const { id, name, state, module, system, replicas, members } of fleet.groups.values()) {
    const isUnused = module.startsWith("keyspace:") && !shards.has(id);
    if (state !== "active" || isUnused) return `the group ${name} is left, ${state}`;
    const voters = world.groupOf(id)?.voters ?? [];
    const isPlaced = voters.length === members.length && voters.every((it) => members.includes(it));
    const isFull = system || voters.length >= Math.min(replicas, usable);
    if (!isPlaced || !isFull || (!system && voters.length > replicas)) {
      return `${name} is to have ${replicas} voters, ${members}, and has ${voters}`;
    }
  }
  for (const { id, name, state, shards } of fleet.groups.raftGroups()) {
    if (shards === undefined) continue;
    if (state !== "active" || shards.length === 0) return `the group ${name} is left, ${state}`;
    const wanted = new Set(shards.map((shard) => shard.id));
    const [odd] = wanted.symmetricDifference(world.groups.get(id)?.shards ?? new Set<number>());
    if (odd !== undefined) return `the fleet and the log of ${name} disagree about shard ${odd}`;
  }
  for (const { node, disk, shards } of world.running) {
    const isLeft = (id: number) => id !== FLEET_GROUP && groupById(fleet, id) === undefined;
    const left = [...disk.stored.keys(), ...shards.keys()].find(isLeft);
    if (left !== undefined) return `node ${node} still stores group ${left}`;
  }
  return undefined;
}
