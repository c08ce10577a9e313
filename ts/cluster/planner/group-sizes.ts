/** When a shared group stores too much, and when small shards move into a larger group. */

import type { FleetGroup } from "../placement/group.ts";
import { bySize, hasOptions, leadersWith } from "../placement/sharing.ts";
import type { FleetState } from "../placement/state.ts";
import type { Action } from "./action.ts";
import {
  BUSY,
  CALM,
  type ClusterLoad,
  canMove,
  cpuOf,
  GAP_MIN,
  isCheapAndSaturated,
  type Member,
  mebibytes,
  percent,
  type Shard,
  shardsByGroup,
  slowdown,
} from "./cluster-load.ts";
import { mayShare } from "./departures.ts";
import type { HasRelapsed, IsHeld } from "./holds.ts";
import { MERGE_CPU } from "./merge-thresholds.ts";
import { shardBytesMax } from "./split-thresholds.ts";

/** A group's limit in full shards, if every member stores it anyway. A new replica copies it in one piece. */
const FULL_SHARDS_MAX = 4;

/** The bytes up to which a shard is worth copying only to share a group. */
export const SMALL_SHARD_BYTES: number = 64 * 2 ** 20;

/** The CPU time below which a shard counts as idle. */
const IDLE_CPU = 0.01;

/** The limit of a shard's group. With members to spare it is that of one shard, so that they fill too. */
function groupBytesMax({ memory, group }: Shard, { members }: ClusterLoad): number {
  return shardBytesMax(memory) * (members.size > group.replicas ? 1 : FULL_SHARDS_MAX);
}

function bytesOf(shards: readonly Shard[]): number {
  return shards.reduce((sum, { bytes }) => sum + bytes, 0);
}

/** Sends the new halves of these splits to new groups, unless their shards' groups have room. */
export function withinGroupLimits(splits: readonly Action[], load: ClusterLoad): Action[] {
  const groups = shardsByGroup(load.shards);
  return splits.map((split) => {
    const shard = load.shards.find(({ entry }) => entry === split.shard.entry);
    if (split.kind !== "split" || shard === undefined) return split;
    const hasRoom = bytesOf(groups.get(shard.group.id) ?? []) <= groupBytesMax(shard, load);
    return hasRoom && shard.group.shards !== undefined
      ? split
      : { ...split, sharing: { apart: true } };
  });
}

/** Takes the largest shard out of each group that is above its limit. */
export function overflows(load: ClusterLoad): Action[] {
  return [...shardsByGroup(load.shards).values()].flatMap((shards): Action | [] => {
    const [shard] = shards.toSorted((a, b) => b.bytes - a.bytes);
    if (shard === undefined || shards.length < 2 || !shards.every((it) => it.isSettled)) return [];
    const [bytes, limit] = [bytesOf(shards), groupBytesMax(shard, load)];
    if (bytes <= limit) return [];
    const reason = `its group stored ${mebibytes(bytes)}, above the limit of ${mebibytes(limit)}`;
    return { kind: "relocate", shard, sharing: { apart: true }, reason };
  });
}

/**
 * Moves small and quiet shards into groups with more shards, whose leaders can carry them. Every move
 * raises the sum of the squared counts, so this ends. A group is filled to only half its limit.
 */
export function arrivals(
  load: ClusterLoad,
  fleet: FleetState,
  isHeld: IsHeld,
  hasRelapsed: HasRelapsed,
): Action[] {
  const { members, shards } = load;
  const targets = [...shardsByGroup(shards).values()]
    .flatMap((together) => {
      const { group, leader } = together[0] as Shard;
      const to = members.get(leader);
      return group.shards && to && !to.isUnfit ? { group, to, bytes: bytesOf(together) } : [];
    })
    .sort((a, b) => bySize(a.group, b.group));
  const added = new Map<Member, number>();
  const ownWork = (member: Member) =>
    member.busy - cpuOf(shards.filter(({ leader }) => leader === member.id));
  const actions: Action[] = [];
  for (const shard of shards) {
    const { keyspace, entry, group, cpu } = shard;
    const from = members.get(shard.leader);
    const record = fleet.groups.byId(entry.group);
    if (
      from === undefined ||
      record === undefined ||
      !mayShare(keyspace) ||
      !canMove(shard) ||
      isHeld(shard)
    )
      continue;
    if (shard.bytes + (shard.ids?.bytes ?? 0) > SMALL_SHARD_BYTES) continue;
    const canCarry = (to: Member) => {
      if (to === from) return cpu < MERGE_CPU || from.peak < CALM;
      const peak = to.peak + (added.get(to) ?? 0) + cpu * slowdown(from, to);
      return cpu < IDLE_CPU ? peak < BUSY : peak < CALM && !shard.isLocal;
    };
    const sharesCores = (to: Member) =>
      to.machine === from.machine &&
      isCheapAndSaturated(shard, to) &&
      !hasRelapsed(shard) &&
      (to === from || (!shard.isLocal && ownWork(to) - ownWork(from) < GAP_MIN));
    const target = targets.find(
      (it) =>
        it.group !== group &&
        (group.shards === undefined || bySize(it.group, group) < 0) &&
        it.bytes + shard.bytes < groupBytesMax(shard, load) / 2 &&
        (canCarry(it.to) || sharesCores(it.to)) &&
        leadersWith(fleet, it.group, record).length > 0,
    );
    if (target === undefined) {
      // Without a shared group that has its options, the first shard starts one.
      const isFirst =
        group.shards === undefined && !hasSharedGroup(fleet, record) && cpu < MERGE_CPU;
      const hasCompany = () => shards.some((it) => it !== shard && hasOptions(it.group, record));
      if (isFirst && actions.length === 0 && hasCompany()) {
        return [
          {
            kind: "relocate",
            shard,
            sharing: { leader: from.id },
            reason: "it was small and quiet",
          },
        ];
      }
      continue;
    }
    const { to } = target;
    const reason = canCarry(to)
      ? `it was small, and ${to.name}, which leads a larger group, was only ${percent(to.busy)} busy`
      : `it was small, and ${to.name} leads a larger group on the same saturated machine`;
    actions.push({ kind: "relocate", shard, sharing: { into: target.group.id }, reason });
    target.bytes += shard.bytes;
    if (to !== from) added.set(to, (added.get(to) ?? 0) + cpu * slowdown(from, to));
  }
  return actions;
}

function hasSharedGroup(fleet: FleetState, shard: FleetGroup): boolean {
  return fleet.groups.all().some((group) => leadersWith(fleet, group, shard).length > 0);
}
