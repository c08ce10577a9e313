/** How much a shared group may store, and which shards leave one that stores more. */

import type { FleetGroup } from "../placement/group.ts";
import { hasOptions, hasRoomFor, servesAll } from "../placement/sharing.ts";
import { type FleetState, groupById, hasModule } from "../placement/state.ts";
import type { Action } from "./action.ts";
import {
  type ClusterLoad,
  type Member,
  mebibytes,
  type Shard,
  shardsByGroup,
} from "./cluster-load.ts";
import { shardBytesMax } from "./split-thresholds.ts";

/** A group's limit in full shards, if every member stores it anyway. A new replica copies it in one piece. */
const FULL_SHARDS_MAX = 4;

/** The bytes up to which a shard is worth copying only to share a group. */
export const SMALL_SHARD_BYTES: number = 64 * 2 ** 20;

/** A Raft group with the shards that its leader has reported. */
export interface MeasuredGroup {
  readonly group: FleetGroup;
  readonly shards: readonly Shard[];
  /** Absent unless it has reported throughout the window. */
  readonly leader: Member | undefined;
  readonly bytesMax: number;
  /** Its bytes, with those of the shards that a rule has sent to it. */
  bytes: number;
  /** The number of those shards. */
  entering: number;
}

/** The groups of the automatic shards. With members to spare, a group holds less, so that they fill too. */
export function measuredGroups({ shards: all, members, nodeCount }: ClusterLoad): MeasuredGroup[] {
  return Array.from(shardsByGroup(all).values(), (shards) => {
    const { group, leader, memory } = shards[0] as Shard;
    const bytesMax = shardBytesMax(memory) * (nodeCount > group.replicas ? 1 : FULL_SHARDS_MAX);
    const bytes = bytesOf(shards);
    return { group, shards, leader: members.get(leader), bytesMax, bytes, entering: 0 };
  });
}

/** Whether a group's leader has a shard's module, and the group would stay below half its limit. */
export function canEnter(fleet: FleetState, target: MeasuredGroup, shard: Shard): boolean {
  const [record, leader] = [
    groupById(fleet, shard.entry.group),
    fleet.nodes.get(target.leader?.id ?? 0),
  ];
  if (record === undefined || leader === undefined) return false;
  return (
    target.bytes + shard.bytes < target.bytesMax / 2 &&
    hasRoomFor(target.group, record, target.entering) &&
    hasModule(leader, record.module)
  );
}

/** Sends a shard to a group, and reserves its room there. */
export function enter(target: MeasuredGroup, shard: Shard, reason: string): Action {
  target.bytes += shard.bytes;
  target.entering++;
  return { kind: "relocate", shard, sharing: { into: target.group.id }, reason };
}

/** Sends the new halves of these splits to new groups, unless their shards' groups have room. */
export function withinGroupLimits(splits: readonly Action[], load: ClusterLoad): Action[] {
  if (splits.length === 0) return [];
  const withRoom = measuredGroups(load).filter(({ bytes, bytesMax }) => bytes <= bytesMax);
  const staying = new Set(
    withRoom.flatMap(({ group, shards }) =>
      shards.filter(({ entry }) => hasRoomFor(group, entry)).map(({ entry }) => entry),
    ),
  );
  return splits.map((split) =>
    split.kind !== "split" || staying.has(split.shard.entry)
      ? split
      : { ...split, sharing: { apart: true } },
  );
}

/**
 * Takes the largest shards out of each group that is above its limit. They go to the emptiest group,
 * or one of them starts a new one. Neither can overflow by that, so this ends.
 */
export function overflows(load: ClusterLoad, fleet: FleetState): Action[] {
  const groups = measuredGroups(load);
  const full = groups.filter(
    ({ shards, bytes, bytesMax }) => bytes > bytesMax && shards.length > 1,
  );
  if (full.length === 0) return [];
  const targets = groups
    .filter(({ group, leader }) => group.shards && leader && servesAll(fleet, group, leader.id))
    .sort((a, b) => a.bytes - b.bytes);
  return full.flatMap(({ group, shards, bytes, bytesMax, leader }) => {
    // The bytes of running transfers are in neither group for certain.
    if (leader === undefined || shards.some(({ entry }) => entry.lock !== null)) return [];
    const reason = `its group stored ${mebibytes(bytes)}, above the limit of ${mebibytes(bytesMax)}`;
    const actions: Action[] = [];
    let left = bytes;
    for (const shard of shards.toSorted((a, b) => b.bytes - a.bytes).slice(0, -1)) {
      if (left <= bytesMax) break;
      const target = targets.find(
        (it) => hasOptions(it.group, group) && canEnter(fleet, it, shard),
      );
      if (target === undefined)
        return [...actions, { kind: "relocate", shard, sharing: { apart: true }, reason }];
      actions.push(enter(target, shard, reason));
      left -= shard.bytes;
    }
    return actions;
  });
}

function bytesOf(shards: readonly Shard[]): number {
  return shards.reduce((sum, { bytes }) => sum + bytes, 0);
}
